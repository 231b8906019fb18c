"""Dramatiq."""

import dramatiq
from common import NODES, note
from dramatiq.brokers.redis import RedisBroker
from redis.sentinel import Sentinel


class RequeueingBroker(RedisBroker):
    """Returns the jobs of a fetch whose reply was lost. A worker calls `consume` again after each failed fetch."""

    def consume(self, queue_name, *args, **kwargs):
        fetched = self.client.smembers(f"{self.namespace}:__acks__.{self.broker_id}.{queue_name}")
        for message_id in fetched:
            self.do_requeue(queue_name, message_id)
        return super().consume(queue_name, *args, **kwargs)


dramatiq.set_broker(RequeueingBroker(client=Sentinel(NODES).master_for("mymaster")))

enqueue = dramatiq.actor(note).send
