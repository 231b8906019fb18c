"""Celery, with Oarlock as its broker."""

import redis
from celery import Celery
from common import NODES, note
from kombu.transport.redis import QoS, SentinelChannel


class RetryingQoS(QoS):
    """Celery notes a popped job as unacknowledged on a second connection, and drops the job if that fails."""

    def append(self, *args):
        try:
            super().append(*args)
        except (redis.ConnectionError, redis.TimeoutError):
            super().append(*args)


SentinelChannel.QoS = RetryingQoS
app = Celery(broker=";".join(f"sentinel://{host}:{port}" for host, port in NODES))
app.conf.broker_transport_options = {
    "master_name": "mymaster",
    "sentinel_kwargs": {"socket_timeout": 1},
    "socket_timeout": 5,
    "health_check_interval": 5,
}
app.conf.task_acks_late = True

enqueue = app.task(note).delay
