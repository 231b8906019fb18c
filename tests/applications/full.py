"""Fills a queue until the store refuses its producers. Then the workers start, and the producers keep trying.

The library has its default settings. It must run every job that was acknowledged, and no worker may meet a refusal.
"""

import threading
import time
from pathlib import Path

import gateway
import jobs
import redis
from cluster import Cluster

MAXMEMORY_BYTES = 2 << 20
DISK_BYTES = 24 << 20
# What a library notes of a finished job must fit the reserve, a fifth of this.
PAYLOAD_BYTES = 8000
SIZE_OVER_LIMIT_MAX = 1.25
REFUSALS_AT_THE_START = 10
NO_END = 10**9


def is_refusal(text: str) -> bool:
    # redis-py may name only the class of an error. RQ enqueues in a transaction.
    return any(word in text for word in ("maxmemory", "MISCONF", "OutOfMemoryError", "ExecAbortError"))


def passes(cluster: Cluster, library: str, work: str) -> tuple[bool, str]:
    """The limit is that of the cluster's disks if they are small, and otherwise `maxmemory`."""
    url = f"redis://{cluster.clients[cluster.leader() % 3 + 1]}"
    store = redis.from_url(url)
    limit_bytes = DISK_BYTES if cluster.disk_bytes else MAXMEMORY_BYTES
    if not cluster.disk_bytes:
        store.config_set("maxmemory", limit_bytes)

    produce, consume, worker_count = gateway.commands(library, work)
    run = jobs.Run(cluster, (produce, consume, 0), NO_END, url, payload_bytes=PAYLOAD_BYTES)
    sizes: list[int] = []

    def has_run(numbers: set[int]) -> bool:
        sizes.append(store.info("memory")["used_memory"])
        return bool(numbers <= run.runs.keys())

    try:
        while len(run.errors) < REFUSALS_AT_THE_START and all(map(threading.Thread.is_alive, run.feeders)):
            time.sleep(0.02)
        backlog = set(run.acknowledged)

        run.backlog_max = NO_END
        run.start_workers(worker_count)
        run.wait_until(lambda: has_run(backlog))
        run.job_count = len(backlog)
        run.wait_until(lambda: has_run(backlog) and run.is_complete())
    finally:
        run.stop()

    refusals = sum(is_refusal(line) for line in Path(run.log.name).read_text().splitlines())
    size = max(sizes) / limit_bytes
    other_errors = [error for error in run.errors if not is_refusal(error)]
    is_undisturbed = not refusals and not run.restarts and not other_errors
    report = run.report(f"a backlog of {len(backlog)}, {size:.2f} times the room, {refusals} refusals of workers")
    report += f"; a producer got {other_errors[0]}" if other_errors else ""
    return bool(backlog) and is_undisturbed and size < SIZE_OVER_LIMIT_MAX and run.has_lost_nothing(), report
