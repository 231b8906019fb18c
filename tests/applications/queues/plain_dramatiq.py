"""Dramatiq, with only a URL."""

import os

import dramatiq
from common import note
from dramatiq.brokers.redis import RedisBroker

dramatiq.set_broker(RedisBroker(url=os.environ["URL"]))
enqueue = dramatiq.actor(note).send
