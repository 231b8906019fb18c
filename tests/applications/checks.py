"""`checks.py NAME URL` uses one Python library with its defaults; without arguments it lists the names."""

import select
import sys
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import redis


def rounds():
    """Yields a new key until the input is closed."""
    while not select.select([sys.stdin], [], [], 0)[0]:
        began = time.time()
        yield uuid.uuid4().hex
        print(began, flush=True)


def at_once(count, action):
    with ThreadPoolExecutor(count) as pool:
        return list(pool.map(lambda _: action(), range(count)))


def expires(put_for_seconds, get):
    began = time.monotonic()
    put_for_seconds(1)
    while get():
        assert time.monotonic() < began + 10, "it does not expire"
        time.sleep(0.05)
    assert time.monotonic() >= began + 1, "it is gone early"


def excludes(client, new_lock):
    """Counts by reading and writing, which loses counts unless the lock works."""
    def count():
        lock = new_lock(f"lock-{key}")
        with lock:
            client.set(key, int(client.get(key) or 0) + 1)

    for key in rounds():
        at_once(3, count)
        assert client.get(key) == b"3" and not client.keys(f"*lock-{key}")


def redis_py_lock(url):
    client = redis.from_url(url)
    excludes(client, client.lock)
    with client.lock("long", timeout=10) as lock:
        assert lock.extend(100) and client.ttl("long") > 100
        assert lock.reacquire() and client.ttl("long") <= 10
    expires(lambda seconds: client.lock("short", timeout=seconds).acquire(), client.lock("short").locked)


def pottery_redlock(url):
    from pottery import Redlock

    client = redis.from_url(url)
    excludes(client, lambda key: Redlock(key=key, masters={client}))


def configure_django(url, backend="django.core.cache.backends.redis.RedisCache"):
    from django.conf import settings
    from django.core.cache import cache

    settings.configure(SECRET_KEY="test", CACHES={"default": {"BACKEND": backend, "LOCATION": url}})
    return cache


def django_cache(url, **backend):
    cache = configure_django(url, **backend)
    for key in rounds():
        assert cache.add(key, 0) and not cache.add(key, 9)
        assert sorted(at_once(4, lambda: cache.incr(key))) == [1, 2, 3, 4]
        cache.set_many({"a": [key], "b": 2})
        assert cache.get_many(["a", "b", "c"]) == {"a": [key], "b": 2}
        assert cache.touch("a", None) and cache.delete("b")
        cache.clear()
        assert cache.get("a") is None
    expires(lambda seconds: cache.set("short", 1, seconds), lambda: cache.get("short"))


def django_redis(url):
    django_cache(url, backend="django_redis.cache.RedisCache")


def django_sessions(url):
    configure_django(url)
    from django.contrib.sessions.backends.cache import SessionStore

    def log_in(user, seconds=None):
        session["user"] = user
        session.set_expiry(seconds)
        session.save()

    session = SessionStore()
    for user in rounds():
        log_in(user)
        cookie = session.session_key
        assert SessionStore(cookie)["user"] == user
        session.flush()
        assert "user" not in SessionStore(cookie)
    expires(lambda seconds: log_in("short", seconds), lambda: SessionStore(session.session_key).get("user"))


def flask_limiter(url):
    from flask import Flask, request
    from flask_limiter import Limiter

    app = Flask("test")
    limiter = Limiter(lambda: request.path, app=app, storage_uri=url)

    @app.get("/<period>/<user>")
    @limiter.limit(lambda: f"3/{request.view_args['period']}")
    def page(period, user):
        return user

    def status(path):
        return app.test_client().get(path).status_code

    for user in rounds():
        assert sorted(at_once(5, lambda: status(f"/hour/{user}"))) == [200, 200, 200, 429, 429]
    expires(lambda _: at_once(3, lambda: status("/second/a")), lambda: status("/second/a") == 429)


def flask_session(url):
    from flask import Flask, session
    from flask_session import Session

    app = Flask("test")
    app.config.update(SESSION_TYPE="redis", SESSION_REDIS=redis.from_url(url))
    Session(app)

    @app.get("/")
    def page():
        session["visits"] = session.get("visits", 0) + 1
        return str(session["visits"])

    for _ in rounds():
        browser = app.test_client()
        assert [browser.get("/").text for _ in range(3)] == ["1", "2", "3"]


def flask_caching(url):
    from flask import Flask
    from flask_caching import Cache

    app = Flask("test")
    app.app_context().push()
    cache = Cache(app, config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": url})
    draw = cache.memoize()(lambda key: uuid.uuid4())
    for key in rounds():
        first = draw(key)
        assert draw(key) == first and cache.clear() and draw(key) != first
    expires(lambda seconds: cache.set("short", 1, seconds), lambda: cache.get("short"))


def dogpile_cache(url):
    from dogpile.cache import make_region

    arguments = {"url": url, "redis_expiration_time": 60, "distributed_lock": True, "thread_local_lock": False}
    region = make_region().configure("dogpile.cache.redis", arguments=arguments)
    for key in rounds():
        assert len(set(at_once(3, lambda: region.get_or_create(key, uuid.uuid4)))) == 1


def celery_once(url):
    from celery import Celery
    from celery_once import AlreadyQueued, QueueOnce

    app = Celery(broker=url)
    app.conf.ONCE = {"backend": "celery_once.backends.Redis", "settings": {"url": url}}

    @app.task(base=QueueOnce)
    def job(key):
        return key

    def is_refused(key, **once):
        try:
            job.apply_async([key], once=once)
        except AlreadyQueued:
            return True
        return False

    for key in rounds():
        assert not is_refused(key) and is_refused(key)
        assert job.apply([key]).get() == key and not is_refused(key)
    expires(lambda seconds: is_refused("short", timeout=seconds), lambda: is_refused("short"))


def django_channels(url):
    import asyncio

    from channels_redis.core import RedisChannelLayer
    from channels_redis.pubsub import RedisPubSubChannelLayer

    async def chat():
        members = []
        for kind in (RedisChannelLayer, RedisPubSubChannelLayer):
            for _ in range(2):
                layer = kind(hosts=[url])
                channel = await layer.new_channel()
                await layer.group_add("room", channel)
                members.append((layer, channel))
        for key in rounds():
            for layer, _ in members[::2]:
                await layer.group_send("room", {"type": "chat", "text": key})
            for layer, channel in members:
                assert (await layer.receive(channel))["text"] == key

    asyncio.run(chat())


CHECKS = [redis_py_lock, pottery_redlock, django_cache, django_sessions, django_redis]
CHECKS += [flask_limiter, flask_session, flask_caching, dogpile_cache, celery_once, django_channels]
BY_NAME = {check.__name__.replace("_", "-"): check for check in CHECKS}

if len(sys.argv) == 1:
    print(*BY_NAME)
else:
    BY_NAME[sys.argv[1]](sys.argv[2])
