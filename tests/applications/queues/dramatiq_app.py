"""Dramatiq."""

import dramatiq
import redis
from common import NODES, note
from dramatiq.brokers.redis import RedisBroker
from redis.sentinel import Sentinel


class RequeueingBroker(RedisBroker):
    """Returns a worker's jobs to their queue after an error. A worker calls `consume` whenever it reconnects."""

    interrupted = set()

    def _dispatch(self, command):
        def call(*args):
            try:
                return RedisBroker._dispatch(self, command)(*args)
            except redis.RedisError as error:
                self.interrupted = self.queues | self.delay_queues
                raise dramatiq.ConnectionClosed(error)
        return call

    def consume(self, queue_name, *args, **kwargs):
        if queue_name in self.interrupted:
            fetched = self.client.smembers(f"{self.namespace}:__acks__.{self.broker_id}.{queue_name}")
            self.do_requeue(queue_name, *fetched)
            self.interrupted.discard(queue_name)
        return super().consume(queue_name, *args, **kwargs)


sentinel = Sentinel(NODES, sentinel_kwargs={"socket_timeout": 1})
dramatiq.set_broker(RequeueingBroker(client=sentinel.master_for("mymaster", socket_timeout=5)))

enqueue = dramatiq.actor(note).send
