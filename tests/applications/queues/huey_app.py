"""huey."""

import redis
from common import NODES, note
from huey import RedisHuey
from huey.storage import RedisStorage
from redis.backoff import ConstantBackoff
from redis.retry import Retry
from redis.sentinel import Sentinel

retry = Retry(ConstantBackoff(0.1), 50, (redis.RedisError,))


def repeated(method):
    return lambda *args: retry.call_with_retry(lambda: method(*args), lambda error: None)


class RetryingStorage(RedisStorage):
    """A worker drops a popped job if one of these fails. Both are idempotent."""

    peek_many = repeated(RedisStorage.peek_many)
    add_to_schedule = repeated(RedisStorage.add_to_schedule)


master = Sentinel(NODES, sentinel_kwargs={"socket_timeout": 1}).master_for("mymaster", socket_timeout=5)
huey = RedisHuey(storage_class=RetryingStorage, connection_pool=master.connection_pool)

enqueue = huey.task()(note)
