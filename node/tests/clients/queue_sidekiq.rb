# Sidekiq with the settings of docs/queues.md: `ruby queue_sidekiq.rb [work]`. `check_queue` in it/clients.rs has the protocol.
require "sidekiq"
require "sidekiq/api"
require "timeout"

# Sidekiq needs no tag. This one only puts the queue on the node that crashes.
QUEUE = ENV.fetch("TAG")
REDIS = { url: "redis://127.0.0.1:#{ENV.fetch("PORT")}", network_timeout: 35, reconnect_attempts: 60, reconnect_delay: 0.5 }

Sidekiq.configure_client { |config| config.redis = REDIS }
Sidekiq.configure_server { |config| config.redis = REDIS }
Redis.silence_deprecations = true
Sidekiq.logger.level = Logger::ERROR

class Touch
  include Sidekiq::Worker
  sidekiq_options queue: QUEUE

  def perform(path)
    File.write(path, "")
  end
end

def wait_until
  Timeout.timeout(60) { sleep 0.05 until yield }
end

def check_features
  Touch.perform_in(0.3, "later")
  Touch.perform_bulk([["first"], ["second"]])
  failing = Touch.perform_async("missing/retried")
  wait_until { Sidekiq::RetrySet.new.find_job(failing) }
  Dir.mkdir("missing")
  Sidekiq::RetrySet.new.retry_all
  wait_until { %w[later first second missing/retried].all? { |path| File.exist?(path) } }
  wait_until { Sidekiq::Stats.new.processed >= 4 }
end

return if Sidekiq.server?

exec("sidekiq", "--require", File.expand_path(__FILE__), "--queue", QUEUE) if ARGV == ["work"]

check_features
added = 0
until File.exist?("over")
  added += 1
  Touch.perform_async("done/#{added}")
  sleep 0.01
end
File.write("added", added)
