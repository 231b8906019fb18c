"""Celery, with Oarlock as its broker."""

from celery import Celery
from common import NODES, note

app = Celery(broker=";".join(f"sentinel://{host}:{port}" for host, port in NODES))
app.conf.broker_transport_options = {"master_name": "mymaster"}
app.conf.task_acks_late = True

enqueue = app.task(note).delay
