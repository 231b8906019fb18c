"""huey. A worker drops a popped job if its next command fails, so it takes RQ's connection, which repeats commands."""

from common import note
from huey import RedisHuey
from rq_app import connection

huey = RedisHuey(connection_pool=connection.connection_pool)

enqueue = huey.task()(note)
