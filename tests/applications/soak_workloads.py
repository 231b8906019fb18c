"""The applications of the soak test. Each checks its own results while it runs, and keeps little data for long."""

import functools
import hashlib
import itertools
import math
import random
import sys
import threading
import time
import traceback
from collections import Counter, deque
from collections.abc import Callable
from types import SimpleNamespace

import gateway
import jobs
import redis
from redis.cache import CacheConfig
from redis.exceptions import LockNotOwnedError
from soak_deployment import Deployment, wait_until

LOCK_SECONDS = 15
# Client-side caches are invalidated asynchronously, and a fault can delay that for as long as it lasts.
STALE_SECONDS_MAX = 15
# A write that has failed takes effect within this time or never. The documented bound is 5 s.
IN_DOUBT_SECONDS = 10
# A workload has recovered from a fault once none of its threads has had an error for this long.
RECOVERED_SECONDS = 10
SESSION_BYTES = 1024
SESSIONS_PER_STEP = 10


def describe_exception() -> str:
    """The time allows the exception to be matched with a fault and with the logs."""
    return f"at {time.strftime('%X')}: {traceback.format_exc()}"


class Workload:
    """Threads that repeat a step until the test ends. Most Redis errors are only counted, because faults cause some."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.completed = 0
        self.errors: Counter[str] = Counter()
        self.last_error_at = -math.inf
        self.violations: list[str] = []
        self.stopping = threading.Event()
        self.threads: list[threading.Thread] = []

    def repeat(self, step: Callable[[], None], pause_seconds: float) -> None:
        def loop() -> None:
            while not self.stopping.wait(pause_seconds):
                try:
                    step()
                except (redis.TimeoutError, LockNotOwnedError):
                    self.violations.append(describe_exception())
                except redis.RedisError as error:
                    self.errors[type(error).__name__] += 1
                    self.last_error_at = time.monotonic()
                    time.sleep(0.1)
                except Exception:  # noqa: BLE001 - A thread that ended silently would stop checking.
                    self.violations.append(describe_exception())

        self.threads.append(threading.Thread(target=loop, daemon=True))
        self.threads[-1].start()

    def expect(self, condition: bool, violation: str) -> None:
        if not condition:
            self.violations.append(violation)

    def has_recovered(self, completed_before: int) -> bool:
        return self.completed > completed_before and time.monotonic() > self.last_error_at + RECOVERED_SECONDS

    def stop(self) -> None:
        self.stopping.set()
        for thread in self.threads:
            thread.join()

    def finish(self) -> None:
        """Stops the workload, and makes its last checks."""
        self.stop()

    def summary(self) -> str:
        return f"{self.completed} checked; errors: {dict(self.errors) or 'none'}"


class Queue(Workload):
    """Every job that a library has acknowledged must run."""

    def __init__(self, deployment: Deployment, library: str, gateway_name: str, work: str) -> None:
        super().__init__(f"{library} at {gateway_name}")
        site = SimpleNamespace(folder=deployment.folder / library, sentinels=deployment.addresses)
        site.folder.mkdir()
        commands = gateway.commands(library, work)
        self.run = jobs.Run(site, commands, sys.maxsize, deployment.url(gateway_name), payload_bytes=512, pause_seconds=0.2)
        self.repeat(self.count_jobs, 0)

    def count_jobs(self) -> None:
        self.run.wait_until(lambda: len(self.run.runs) > self.completed or self.stopping.is_set())
        self.completed = len(self.run.runs)

    def finish(self) -> None:
        self.stop()
        self.run.job_count = 0
        self.expect(self.run.wait_until(self.run.is_complete), "acknowledged jobs have not run")

    def kill(self) -> None:
        """The thread that counts the jobs is stopped first, because it would restart the workers."""
        self.stop()
        self.run.stop()

    def summary(self) -> str:
        return str(self.run.report("with faults"))


class Locks(Workload):
    """Clients increment a counter with `GET` and `SET` under a lock. A second holder or a lost write loses a count."""

    def __init__(self, deployment: Deployment, servers: list[str]) -> None:
        super().__init__("locks")
        self.sent = 0
        self.last_written = 0
        for server in servers:
            self.repeat(functools.partial(self.increment, deployment.connect(server)), 0.05)

    def increment(self, client: redis.Redis) -> None:
        lock = client.lock("lock", timeout=LOCK_SECONDS, blocking_timeout=1)
        if not lock.acquire():
            return

        # After an error the lock is left to expire, because the failed write may still take effect for a few seconds.
        count = int(client.get("counter") or 0)
        self.expect(self.last_written <= count <= self.sent, f"the counter is {count}, but {self.last_written} was written")
        self.sent += 1
        client.set("counter", count + 1)
        self.expect(self.last_written <= count, f"two holders have written {count + 1}")
        self.last_written = count + 1
        self.completed += 1
        lock.release()


class Ledger(Workload):
    """Counts with `INCR`, which shows a write that is executed twice. It also keeps a permanent key for each count."""

    def __init__(self, deployment: Deployment, server: str) -> None:
        super().__init__(f"ledger at {server}")
        self.client = deployment.connect(server)
        self.last_count = 0
        # When each `INCR` failed that may have taken effect since the last reply, or may still do so.
        self.in_doubt: list[float] = []
        self.counts: list[int] = []
        self.repeat(self.record, 0.25)

    def record(self) -> None:
        sent_at = time.monotonic()
        try:
            count = self.client.incr(self.name)
        except redis.RedisError:
            self.in_doubt.append(time.monotonic())
            raise

        unexpected = count - self.last_count - 1
        self.expect(0 <= unexpected <= len(self.in_doubt), f"the count went from {self.last_count} to {count}")
        self.in_doubt = [at for at in self.in_doubt[unexpected:] if at > sent_at - IN_DOUBT_SECONDS]
        self.last_count = count
        self.completed += 1

        self.client.set(f"{self.name}:{count}", count)
        self.counts.append(count)

    def lost_in(self, copy: redis.Redis) -> list[int]:
        values = copy.mget([f"{self.name}:{count}" for count in self.counts])
        return [count for count, value in zip(self.counts, values, strict=True) if value != b"%d" % count]


class Cache(Workload):
    """Stores sessions under ever new keys that expire, and reads them through a client-side cache."""

    def __init__(self, deployment: Deployment, server: str, ttl_seconds: int) -> None:
        super().__init__(f"cache at {server}")
        self.ttl_seconds = ttl_seconds
        self.newest_key = f"{server}:newest"
        self.session_key = f"{server}:session:{{}}".format
        self.numbers = itertools.count(0, SESSIONS_PER_STEP)
        # For each recent acknowledged step: the time of its reply, and its first number.
        self.written: deque[tuple[float, int]] = deque()

        self.writer = deployment.connect(server)
        self.reader = deployment.connect(server, protocol=3, cache_config=CacheConfig(max_size=1000))
        self.repeat(self.write_and_read, 0.1)
        # Some applications open a connection for each request.
        self.repeat(lambda: self.connect_once(deployment, server), 0.5)

    @staticmethod
    def session(number: int) -> bytes:
        return hashlib.shake_128(b"%d" % number).digest(SESSION_BYTES)

    def write_and_read(self) -> None:
        first = next(self.numbers)
        with self.writer.pipeline(transaction=False) as pipeline:
            for number in range(first, first + SESSIONS_PER_STEP):
                pipeline.set(self.session_key(number), self.session(number), ex=self.ttl_seconds)
            pipeline.set(self.newest_key, first).execute()

        now = time.monotonic()
        self.written.append((now, first))
        while self.written[0][0] < now - self.ttl_seconds / 2:
            self.written.popleft()

        number = random.choice(self.written)[1] + random.randrange(SESSIONS_PER_STEP)
        self.expect(self.reader.get(self.session_key(number)) == self.session(number), f"session {number} is lost")
        due = next((it for at, it in reversed(self.written) if at < now - STALE_SECONDS_MAX), 0)
        newest = int(self.reader.get(self.newest_key) or 0)
        self.expect(newest >= due, f"the cached number is {newest}, although {due} was written long ago")
        self.completed += 1

    def connect_once(self, deployment: Deployment, server: str) -> None:
        with deployment.connect(server) as client:
            client.get(self.newest_key)


class Messages(Workload):
    """While a subscriber is connected, it must receive every acknowledged message once, and in order."""

    def __init__(self, deployment: Deployment, publisher: str, subscriber: str) -> None:
        super().__init__(f"subscriber at {subscriber}")
        self.publisher = deployment.connect(publisher)
        self.subscriber = deployment.connect(subscriber)
        self.next_number = 0
        self.unacknowledged: set[int] = set()
        self.repeat(self.publish, 0.05)
        self.repeat(self.subscribe, 0)

    def publish(self) -> None:
        number = self.next_number
        self.next_number += 1
        self.unacknowledged.add(number)
        self.publisher.publish(self.name, number)
        self.unacknowledged.remove(number)

    def subscribe(self) -> None:
        # The library's own subscriber reconnects without an error, which would look like a gap in one connection.
        connection = self.subscriber.connection_pool.get_connection()
        try:
            connection.send_command("SUBSCRIBE", self.name)
            connection.read_response(push_request=True)
            # Earlier messages may arrive too, since they were published at about the time of the subscription.
            first_due = self.next_number
            last = -1
            while not self.stopping.is_set():
                if connection.can_read(timeout=0.5):
                    number = int(connection.read_response(push_request=True)[2])
                    skipped = range(last + 1 if last >= 0 else first_due, number)
                    self.expect(number > last and self.unacknowledged.issuperset(skipped), f"message {number} came after {last}")
                    last = number
                    self.completed += 1
        finally:
            connection.disconnect()
            self.subscriber.connection_pool.release(connection)


def wait_for_progress(workloads: list[Workload]) -> None:
    """Waits until each workload has completed another step, and gets no more errors. Otherwise it would check nothing."""
    before = {workload: workload.completed for workload in workloads}
    for workload, completed in before.items():
        try:
            wait_until(f"{workload.name} had recovered", functools.partial(workload.has_recovered, completed))
        except TimeoutError as error:
            workload.violations.append(str(error))
