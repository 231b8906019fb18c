"""Runs a library at a gateway, with a plain URL and its default settings, while leaders are killed and hang.

The library must notice nothing: no job is lost or runs twice, no message is missed, and no client gets an error or exits.
"""

import subprocess
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass

import jobs
import redis
from cluster import PATIENCE_SECONDS, Cluster

DOWN_SECONDS = 0.5
HANG_SECONDS = 5  # longer than a command may wait at the gateway
ROUNDS = 3  # of a check, before each fault and after the last


@dataclass
class Faults:
    kills: int
    hangs: int

    def __str__(self) -> str:
        return f"{self.kills} kills, {self.hangs} hangs"

    def cause(self, cluster: Cluster, is_due: Callable[[float], bool]) -> bool:
        """Strikes the leader again and again. `is_due` waits until that part of the work is done, or returns False."""
        count = self.kills + self.hangs
        for nth in range(1, count + 1):
            if not is_due(nth / (count + 1)):
                return False
            leader = cluster.leader()
            # The hangs are spread among the kills.
            if nth * self.hangs // count > (nth - 1) * self.hangs // count:
                cluster.hang(leader)
                time.sleep(HANG_SECONDS)
                cluster.wake(leader)
            else:
                cluster.kill(leader)
                time.sleep(DOWN_SECONDS)
                cluster.start(leader)
        return True


def open_gateway(cluster: Cluster) -> str:
    """Returns the URL of a gateway that serves."""
    cluster.leader()
    url: str = cluster.start_gateway()
    deadline = time.monotonic() + PATIENCE_SECONDS
    while True:
        try:
            redis.from_url(url).get("ready")
            return url
        except redis.RedisError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.05)


def commands(library: str, work: str) -> tuple[list[str], list[str], int]:
    """The command of a producer, that of a worker, and how many workers run."""
    python = [sys.executable, "-m"]
    produce = [sys.executable, "-c", f"import plain_{library} as app, common; common.produce(app.enqueue)"]
    return {
        "celery": (produce, [*python, "celery", "-A", "plain_celery", "worker", "--concurrency=2"], 1),
        "rq": (produce, [sys.executable, "-c", "import plain_rq; plain_rq.work()"], 4),
        "dramatiq": (produce, [*python, "dramatiq", "plain_dramatiq", "--processes=1"], 1),
        "huey": (produce, [*python, "huey.bin.huey_consumer", "plain_huey.huey", "--workers=4"], 1),
    }.get(library) or jobs.commands(work)[library]


def passes_jobs(cluster: Cluster, library: str, work: str, job_count: int, faults: Faults) -> tuple[bool, str]:
    run = jobs.Run(cluster, commands(library, work), job_count, open_gateway(cluster))
    try:
        if faults.cause(cluster, lambda part: bool(run.wait_until(lambda: len(run.runs) >= job_count * part))):
            run.wait_until(run.is_complete)
    finally:
        run.stop()

    is_undisturbed = not run.errors and not run.restarts and set(run.runs.values()) == {1}
    return run.has_lost_nothing() and is_undisturbed, run.report(str(faults))


def passes_check(cluster: Cluster, command: list[str], faults: Faults) -> tuple[bool, str]:
    """The check prints a line after each round, and ends when its input is closed."""
    with subprocess.Popen([*command, f"{open_gateway(cluster)}/1"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as check:
        assert check.stdin and check.stdout
        rounds: list[bytes] = []
        threading.Thread(target=lambda: rounds.extend(check.stdout or []), daemon=True).start()

        def goes_on(_: float) -> bool:
            wanted, deadline = len(rounds) + ROUNDS, time.monotonic() + PATIENCE_SECONDS
            while len(rounds) < wanted and check.poll() is None and time.monotonic() < deadline:
                time.sleep(0.02)
            return len(rounds) >= wanted

        has_gone_on = faults.cause(cluster, goes_on) and goes_on(1)
        if not has_gone_on:
            check.kill()
        check.stdin.close()
        check.wait(PATIENCE_SECONDS)
    return has_gone_on and check.returncode == 0, f"{len(rounds)} rounds; {faults}"
