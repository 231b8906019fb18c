"""RQ, with only a URL."""

import os

from common import note
from redis import Redis
from rq import Queue, SimpleWorker

connection = Redis.from_url(os.environ["URL"])
queue = Queue(connection=connection)


def enqueue(number: int, payload: str) -> None:
    queue.enqueue(note, number, payload)


def work() -> None:
    SimpleWorker([queue], connection=connection).work(logging_level="WARNING")
