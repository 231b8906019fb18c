"""Celery, with only a URL."""

import os

from celery import Celery
from common import note

app = Celery(broker=os.environ["URL"])
if seconds := os.environ.get("VISIBILITY_TIMEOUT"):
    app.conf.broker_transport_options = {"visibility_timeout": int(seconds)}
enqueue = app.task(note).delay
