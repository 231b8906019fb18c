"""Celery, with only a URL."""

import os

from celery import Celery
from common import note

app = Celery(broker=os.environ["URL"])
enqueue = app.task(note).delay
