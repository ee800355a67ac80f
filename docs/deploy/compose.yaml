# Three nodes for Redis clients on one machine. docs/deploying.md says how to write the two secrets into .env.
name: swimring

x-node: &node
  image: swimring:0.1.7
  environment:
    SWIMRING_TOKEN: ${SWIMRING_TOKEN:?write it into .env}
    SWIMRING_SEED: swimring-0:7946,swimring-1:7946,swimring-2:7946
    SWIMRING_EXPECT: "3"
    # A node stops serving without a majority. docs/consistency.md has the costs, and says when to leave this out.
    SWIMRING_MAJORITY: "true"
    # Values survive a stop of all nodes.
    SWIMRING_SAVE: /state/values
    # Replies wait for the disk, so that a power cut loses nothing. It needs the majority rule.
    SWIMRING_SAVE_SYNC: "true"
    SWIMRING_REDIS: 0.0.0.0:6379
    SWIMRING_REDIS_PASSWORD: ${SWIMRING_REDIS_PASSWORD:?write it into .env}
    SWIMRING_METRICS: 0.0.0.0:7948
  networks:
    default:
      # One name for all running nodes.
      aliases: [swimring-redis]
  # Passes while the node is ready and sees all three, so no node may wait for another with `depends_on`.
  healthcheck:
    test: [CMD, /usr/bin/swimring, health]
    interval: 5s
    timeout: 5s
    # A node reads its saved values before it answers.
    start_period: 10m
  # Time to hand over the values. A node ends as soon as it is done.
  stop_grace_period: 5m
  restart: unless-stopped
  # The node takes this as its memory budget.
  mem_limit: 1g
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

# A node is named after its host.
services:
  swimring-0:
    <<: *node
    hostname: swimring-0
    ports: ["127.0.0.1:6379:6379", "127.0.0.1:7948:7948"]
    volumes: ["state-0:/state"]
  swimring-1:
    <<: *node
    hostname: swimring-1
    ports: ["127.0.0.1:6380:6379"]
    volumes: ["state-1:/state"]
  swimring-2:
    <<: *node
    hostname: swimring-2
    ports: ["127.0.0.1:6381:6379"]
    volumes: ["state-2:/state"]

volumes:
  state-0:
  state-1:
  state-2:
