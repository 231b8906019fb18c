"""Celery, with Oarlock as its broker."""

import redis
from celery import Celery
from common import EXPECTS_HANG, NODES, note
from kombu.transport.redis import QoS, SentinelChannel


class RetryingQoS(QoS):
    """Celery notes a popped job as unacknowledged on a second connection, and drops the job if that fails."""

    def append(self, *args):
        try:
            super().append(*args)
        except (redis.ConnectionError, redis.TimeoutError):
            super().append(*args)


app = Celery(broker=";".join(f"sentinel://{host}:{port}" for host, port in NODES))
app.conf.broker_transport_options = {"master_name": "mymaster"}
app.conf.task_acks_late = True

if EXPECTS_HANG:
    SentinelChannel.QoS = RetryingQoS
    app.conf.broker_transport_options.update(sentinel_kwargs={"socket_timeout": 1}, socket_timeout=5, health_check_interval=5)

enqueue = app.task(note).delay
