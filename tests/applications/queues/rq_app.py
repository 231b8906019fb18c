"""RQ. A worker with several queues fetches by BLPOP, so a job that does not reach it returns to its queue."""

from common import NODES, note
from redis.backoff import ConstantBackoff
from redis.retry import Retry
from redis.sentinel import Sentinel
from rq import Queue, SimpleWorker

connection = Sentinel(NODES).master_for("mymaster", retry=Retry(ConstantBackoff(0.1), 50))
queue = Queue(connection=connection)


def enqueue(number):
    queue.enqueue(note, number)


def work():
    SimpleWorker(["high", "default"], connection=connection).work(logging_level="WARNING")
