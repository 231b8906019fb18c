"""Sends numbered jobs through a queue library while nodes are killed or hang, and counts the jobs that never ran.

Each library has a file in `queues`, with the configuration of docs/use/queues-by-sentinel.md. As a producer, the file reads a number, enqueues
that job, and prints `ok` or an error. A job appends its number to the file that `DONE_FILE` names.
"""

import collections
import contextlib
import itertools
import os
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

import redis
from cluster import NODES, PATIENCE_SECONDS

QUEUES = Path(__file__).with_name("queues")
PRODUCERS = 3
BACKLOG_MAX = 1000  # so that workers are sometimes busy and sometimes wait when a node dies


def commands(work):
    """For each library: the command of a producer, that of a worker, and how many workers run."""
    def python(*words):
        return [sys.executable, *words]

    def produce(library):
        return python("-c", f"import {library}_app as app, common; common.produce(app.enqueue)")

    bullmq = ["node", f"{work}/bullmq.mjs"]
    return {
        "bullmq": ([*bullmq, "produce"], [*bullmq, "work"], 1),
        "celery": (produce("celery"), python("-m", "celery", "-A", "celery_app", "worker", "--concurrency=2"), 1),
        "rq": (produce("rq"), python("-c", "import rq_app; rq_app.work()"), 4),
        "sidekiq": (["ruby", "sidekiq_app.rb", "produce"], ["sidekiq", "--require", "./sidekiq_app.rb"], 1),
        "dramatiq": (produce("dramatiq"), python("-m", "dramatiq", "dramatiq_app", "--processes=1"), 1),
        "huey": (produce("huey"), python("-m", "huey.bin.huey_consumer", "huey_app.huey", "--workers=4"), 1),
    }


def named_master(cluster, sentinel):
    """The node to which this Sentinel sends clients, if there is one."""
    address = sentinel.execute_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
    return address and next(node for node in NODES if cluster.clients[node].endswith(f":{int(address[1])}"))


def name_a_follower(cluster):
    """Makes a follower the named master, so that the clients' node outlives the leader."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while time.monotonic() < deadline:
        leader = cluster.leader()
        with redis.from_url(f"redis://{cluster.clients[leader]}") as sentinel, contextlib.suppress(redis.ResponseError):
            if named_master(cluster, sentinel) not in (None, leader):
                return
            sentinel.execute_command("SENTINEL", "FAILOVER", "mymaster")
        time.sleep(0.5)
    sys.exit("the nodes name no follower as their master")


class Run:
    """The producers and workers of one library, and what they have done so far."""

    def __init__(self, cluster, commands, job_count, url=None, payload_bytes=0, pause_seconds=0):
        self.cluster, self.job_count, self.pause_seconds = cluster, job_count, pause_seconds
        self.backlog_max = min(BACKLOG_MAX, job_count // 4)
        self.produce, self.work, worker_count = commands
        self.began = time.monotonic()
        self.numbers = itertools.count()
        self.acknowledged, self.errors, self.runs, self.restarts = set(), [], collections.Counter(), 0

        if not url:
            name_a_follower(cluster)
        done = Path(cluster.folder, "done")
        done.touch()
        self.done = done.open()
        addresses = ",".join(cluster.sentinels.values())
        self.environment = os.environ | {"NODES": addresses, "DONE_FILE": str(done), "URL": url or "",
                                         "PAYLOAD_BYTES": str(payload_bytes)}
        self.log = open(f"{cluster.folder}/clients.log", "a")

        self.start_workers(worker_count)
        self.producers = [self.start(self.produce, stdin=subprocess.PIPE, stdout=subprocess.PIPE) for _ in range(PRODUCERS)]
        self.feeders = [threading.Thread(target=self.feed, args=[each], daemon=True) for each in self.producers]
        for feeder in self.feeders:
            feeder.start()

    def start(self, command, **streams):
        return subprocess.Popen(command, cwd=QUEUES, env=self.environment, stderr=self.log, text=True, bufsize=1,
                                start_new_session=True, **streams)

    def start_workers(self, count):
        self.workers = [self.start(self.work, stdout=self.log) for _ in range(count)]

    def stop(self):
        for process in self.workers + self.producers:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    def feed(self, producer):
        while len(self.acknowledged) < self.job_count:
            if self.workers and len(self.acknowledged) - len(self.runs) > self.backlog_max:
                time.sleep(0.01)
                continue
            number = next(self.numbers)
            print(number, file=producer.stdin)
            reply = producer.stdout.readline().strip()
            if not reply:
                return
            if reply == "ok":
                self.acknowledged.add(number)
                time.sleep(self.pause_seconds)
            else:
                self.errors.append(reply)
                time.sleep(0.01)

    def wait_until(self, condition):
        """Gives up once no job has run for long. Like a service manager, it restarts a worker that has ended."""
        progress_at = time.monotonic()
        while not condition() and time.monotonic() < progress_at + PATIENCE_SECONDS:
            time.sleep(0.02)
            for line in self.done:
                self.runs[int(line)] += 1
                progress_at = time.monotonic()
            for nth, worker in enumerate(self.workers):
                if worker.poll() is not None:
                    self.restarts += 1
                    self.workers[nth] = self.start(self.work, stdout=self.log)
        return condition()

    def is_complete(self):
        return not any(feeder.is_alive() for feeder in self.feeders) and self.acknowledged <= self.runs.keys()

    def has_lost_nothing(self):
        return len(self.acknowledged) >= self.job_count and self.acknowledged <= self.runs.keys()

    def report(self, faults):
        lost = self.acknowledged - self.runs.keys()
        repeated = sum(count > 1 for count in self.runs.values())
        return (f"{len(self.acknowledged)} jobs acknowledged, {len(lost)} lost, {repeated} ran twice; {faults}, "
                f"{len(self.errors)} errors of producers, {self.restarts} restarts of workers, "
                f"{time.monotonic() - self.began:.0f} s")

    def busiest_node(self):
        def client_count(node):
            with redis.from_url(f"redis://{self.cluster.clients[node]}") as client:
                return client.info("clients")["connected_clients"]

        return max(NODES, key=client_count)


def passes_kills(cluster, commands, job_count, kills):
    """Returns whether every acknowledged job ran, and a line that says what happened.

    Kills take turns between the leader and the node with the most clients. With one kill, the clients keep their node, and
    so they must see no error.
    """
    run = Run(cluster, commands, job_count)
    try:
        killed = 0
        while killed < kills and run.wait_until(lambda: len(run.runs) >= job_count * (killed + 1) // (kills + 1)):
            leader = cluster.leader()
            node = run.busiest_node() if killed % 2 else leader
            cluster.kill(node)
            killed += 1
            time.sleep(0.5)
            cluster.start(node)
            if sys.stderr.isatty():
                print(f"{len(run.runs)} jobs, {killed} kills", end="\r", file=sys.stderr)
        if killed == kills:
            run.wait_until(run.is_complete)
    finally:
        run.stop()

    is_undisturbed = not run.errors and not run.restarts
    return run.has_lost_nothing() and (kills > 1 or is_undisturbed), run.report(f"{killed} kills")


def passes_hang(cluster, commands, job_count):
    """Like `passes_kills`, but the named master hangs for good after a third of the jobs.

    The library has moved to another node once a job that was sent after that has run.
    """
    run = Run(cluster, commands, job_count)
    try:
        run.wait_until(lambda: len(run.runs) >= job_count // 3)
        with redis.from_url(f"redis://{cluster.clients[cluster.leader()]}") as sentinel:
            cluster.hang(named_master(cluster, sentinel) or sys.exit("the leader names no master"))
        hung_at = time.monotonic()
        first_unsent = next(run.numbers)

        has_moved = run.wait_until(lambda: max(run.runs, default=0) > first_unsent)
        move = f"moved in {time.monotonic() - hung_at:.0f} s" if has_moved else "did not move"
        if has_moved:
            run.wait_until(run.is_complete)
    finally:
        run.stop()

    return has_moved and run.has_lost_nothing(), run.report(move)
