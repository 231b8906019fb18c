"""Dramatiq."""

import dramatiq
from common import NODES, note
from dramatiq.brokers.redis import RedisBroker
from redis.sentinel import Sentinel

dramatiq.set_broker(RedisBroker(client=Sentinel(NODES).master_for("mymaster")))

enqueue = dramatiq.actor(note).send
