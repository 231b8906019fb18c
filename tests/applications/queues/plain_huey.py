"""huey, with only a URL."""

import os

from common import note
from huey import RedisHuey

huey = RedisHuey(url=os.environ["URL"])
enqueue = huey.task()(note)
