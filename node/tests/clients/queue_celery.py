"""Celery with the settings of docs/queues.md: `python queue_celery.py [work]`."""

import os
import sys

import queue_jobs
from celery import Celery, chord

app = Celery("jobs", broker=queue_jobs.URL, backend=queue_jobs.URL)
app.conf.broker_transport_options = {"global_keyprefix": os.environ["TAG"]}
app.conf.result_backend_transport_options = {"global_keyprefix": os.environ["TAG"]}
app.conf.task_acks_late = True
app.conf.task_publish_retry_policy = {"max_retries": 150}

record = app.task(queue_jobs.record, ignore_result=True)
shout = app.task(queue_jobs.shout)
fail_once = app.task(queue_jobs.fail_once, autoretry_for=[RuntimeError], default_retry_delay=0.1)


@app.task
def join(words):
    return " ".join(words)


def check_features():
    assert shout.apply_async(["unimportant"], priority=9).get(60) == "UNIMPORTANT"
    assert shout.apply_async(["later"], countdown=0.3).get(60) == "LATER"
    assert fail_once.delay().get(60) == "retried"
    assert chord([shout.s("a"), shout.s("b")], join.s()).delay().get(60) == "A B"
    assert app.control.ping(timeout=20, limit=1)


if sys.argv[1:] == ["work"]:
    app.worker_main(["--quiet", "worker", "--concurrency=2"])
else:
    check_features()
    queue_jobs.add_until_over(record.delay)
