"""huey."""

from common import NODES, note
from huey import RedisHuey
from redis.sentinel import Sentinel

huey = RedisHuey(connection_pool=Sentinel(NODES).master_for("mymaster").connection_pool)

enqueue = huey.task()(note)
