"""RQ. A worker with several queues fetches by BLPOP, so a job that does not reach it returns to its queue."""

from common import EXPECTS_HANG, NODES, note
from redis.backoff import ConstantBackoff
from redis.retry import Retry
from redis.sentinel import Sentinel, SentinelManagedConnection
from rq import Queue, SimpleWorker


class MovingConnection(SentinelManagedConnection):
    """Asks the Sentinels before it repeats a command. redis-py alone would try the same node again."""

    def send_packed_command(self, *args, **kwargs):
        self.connect()
        super().send_packed_command(*args, **kwargs)


retry = Retry(ConstantBackoff(0.1), 50)
if EXPECTS_HANG:
    sentinel = Sentinel(NODES, sentinel_kwargs={"socket_timeout": 1})
    connection = sentinel.master_for("mymaster", retry=retry, socket_timeout=15, connection_class=MovingConnection)
else:
    # A dead node is left without the class too.
    connection = Sentinel(NODES).master_for("mymaster", retry=retry)
queue = Queue(connection=connection)


def enqueue(number, payload):
    queue.enqueue(note, number, payload)


def work():
    SimpleWorker(["high", "default"], connection=connection, worker_ttl=20).work(logging_level="WARNING")
