"""Celery with Redis as broker and result store. Arguments: worker|producer PORT."""

import sys
import time

import redis
from celery import Celery, exceptions

role, port = sys.argv[1:3]
url = f"redis://127.0.0.1:{port}/0"
app = Celery("jobs", broker=url, backend=url)
app.conf.update(worker_redirect_stdouts=False, result_backend_always_retry=True, task_acks_late=True)
# A job whose worker lost its connection is given out again after this many seconds.
app.conf.broker_transport_options = {"visibility_timeout": 5}


@app.task(name="double")
def double(n):
    return 2 * n


def submit(n):
    """A job counts as done when its result has come back."""
    while True:
        try:
            return double.delay(n).get(timeout=20)
        except (exceptions.TimeoutError, exceptions.OperationalError, redis.ConnectionError) as e:
            print("retry", n, repr(e), file=sys.stderr, flush=True)
            time.sleep(0.2)


if role == "worker":
    # Otherwise a worker of Celery 5.2 can stop taking jobs after it has reconnected, also to Redis.
    without = ["--without-heartbeat", "--without-gossip", "--without-mingle"]
    app.worker_main(["worker", "--pool=solo", "--loglevel=WARNING", f"--hostname=at{port}", *without])
else:
    for line in sys.stdin:
        print("done", submit(int(line)) // 2, flush=True)
