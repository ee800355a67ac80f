"""RQ with the settings of docs/queues.md: `RQ_KEY_PREFIX='{jobs}' python queue_rq.py [work]`."""

import sys
import time
from datetime import timedelta

import queue_jobs
import redis
from rq import Queue, Retry, Worker

retry = redis.retry.Retry(redis.backoff.ConstantBackoff(0.5), 60)
queue = Queue(connection=redis.from_url(queue_jobs.URL, socket_timeout=35, retry=retry))


def result_of(job):
    deadline = time.monotonic() + 60
    while not job.is_finished:
        assert time.monotonic() < deadline, f"{job} is {job.get_status()}"
        time.sleep(0.05)
    return job.return_value(refresh=True)


def check_features():
    assert queue.enqueue(queue_jobs.shout, "now").latest_result(timeout=30).return_value == "NOW"
    assert result_of(queue.enqueue(queue_jobs.fail_once, retry=Retry(1))) == "retried"
    delayed = queue.enqueue_in(timedelta(seconds=1), queue_jobs.shout, "later")
    assert result_of(queue.enqueue(queue_jobs.shout, "last", depends_on=delayed)) == "LAST"
    assert delayed.is_finished


if sys.argv[1:] == ["work"]:
    Worker([queue], connection=queue.connection).work(with_scheduler=True, logging_level="WARNING")
else:
    check_features()
    queue_jobs.add_until_over(lambda number: queue.enqueue(queue_jobs.record, number))
