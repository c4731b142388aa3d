"""RQ. Arguments: worker|producer PORT."""

import sys
import time

from redis import Redis, client, exceptions
from redis.backoff import ConstantBackoff
from redis.retry import Retry
from rq import Queue, SimpleWorker


class RetryingPipeline(client.Pipeline):
    """redis-py 4.3 ignores retry_on_error in pipelines; current versions apply it."""

    def execute(self, raise_on_error=True):
        commands = list(self.command_stack)
        while True:
            try:
                return super().execute(raise_on_error)
            except exceptions.ConnectionError:
                time.sleep(0.2)
                self.command_stack = list(commands)


client.Pipeline = RetryingPipeline
role, port = sys.argv[1:3]
# Without retries, RQ's workers also exit when a Redis restarts during a job.
errors = [exceptions.ConnectionError, ConnectionRefusedError]
redis = Redis("127.0.0.1", int(port), retry=Retry(ConstantBackoff(0.2), 600), retry_on_error=errors)
queue = Queue(connection=redis)

if role == "worker":
    SimpleWorker([queue], connection=redis).work(logging_level="WARNING")
else:
    for line in sys.stdin:
        queue.enqueue("builtins.print", "done", int(line), flush=True)
