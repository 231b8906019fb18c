"""Runs queues, locks, caches and subscribers for hours, with a fault every minute.

It fails if anything is lost, if a process exits by itself, or if memory, disk use, threads or open files keep growing.
At the end, it compares the replicas with each other, and with a node that is restored from the bucket.
"""

import argparse
import contextlib
import os
import random
import shutil
import signal
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from soak_deployment import BUCKET, GATEWAYS, NODES, Deployment, wait_until
from soak_usage import Usage
from soak_workloads import (
    Cache,
    Ledger,
    Locks,
    Messages,
    Queue,
    Workload,
    wait_for_progress,
)

# A restart would hide a leak, so the first node and the first gateway are only ever paused.
LASTING_NODE = NODES[0]
LASTING_GATEWAY, RESTARTED_GATEWAY = GATEWAYS

FAULT_SECONDS = 5
# The bucket must have every write that was acknowledged this long ago.
RECOVERY_POINT_SECONDS = 5


@dataclass(frozen=True)
class Fault:
    process: str
    signal: signal.Signals

    def inject(self, deployment: Deployment) -> None:
        process = deployment.processes[self.process]
        process.send_signal(self.signal)
        time.sleep(FAULT_SECONDS)
        if self.signal == signal.SIGSTOP:
            process.send_signal(signal.SIGCONT)
        else:
            exit_code = process.wait(FAULT_SECONDS)
            if self.signal == signal.SIGTERM and self.process != BUCKET and exit_code != 0:
                sys.exit(f"FAILED: {self.process} has exited with {exit_code} after SIGTERM")
            deployment.start(self.process)


def draw_fault(deployment: Deployment, chance: random.Random) -> Fault:
    """The leader is the most likely target."""
    target = chance.choice([deployment.leader() or LASTING_NODE] * 4 + [*NODES, *GATEWAYS, BUCKET])
    drawn_signal = chance.choice([signal.SIGSTOP, signal.SIGKILL, signal.SIGKILL, signal.SIGTERM])
    return Fault(target, signal.SIGSTOP if target in (LASTING_NODE, LASTING_GATEWAY) else drawn_signal)


def start_workloads(deployment: Deployment, work: str, interval_seconds: int, stack: contextlib.ExitStack) -> list[Workload]:
    os.environ["REMOVES_COMPLETED_JOBS"] = "1"
    # A job that Celery has just fetched when its gateway stops stays in the store until this timeout, by default an hour.
    os.environ["VISIBILITY_TIMEOUT"] = "15"
    # RQ's worker exits when it loses its connection, and the job that it holds then counts as failed.
    queues = {"rq": LASTING_GATEWAY, "bullmq": RESTARTED_GATEWAY, "celery": RESTARTED_GATEWAY}
    workloads: list[Workload] = []
    for library, gateway in queues.items():
        queue = Queue(deployment, library, gateway, work)
        stack.callback(queue.kill)
        workloads.append(queue)

    servers = [*GATEWAYS, LASTING_NODE]
    workloads.append(Locks(deployment, servers))
    workloads += [Ledger(deployment, server) for server in servers]
    workloads += [Cache(deployment, server, ttl_seconds=3 * interval_seconds) for server in servers]
    workloads += [Messages(deployment, LASTING_GATEWAY, server) for server in servers]
    return workloads


def compare_copies(deployment: Deployment, ledgers: list[Ledger]) -> list[str]:
    """Checks the replicas and the bucket, after the workloads have ended."""
    violations = []
    verified = deployment.operate("verify")
    if verified.returncode != 0:
        violations.append(f"`oarlock verify` failed: {verified.stdout}{verified.stderr}")

    time.sleep(RECOVERY_POINT_SECONDS)
    for server in [LASTING_NODE, deployment.start_restored_node()]:
        for ledger in ledgers:
            if lost := ledger.lost_in(deployment.connect(server)):
                violations.append(f"{server} lacks {len(lost)} keys of the {ledger.name}, from number {lost[0]} on")
    return violations


def soak(program: str, work: str, folder: Path, options: argparse.Namespace) -> list[str]:
    """Returns the violations."""
    deployment = Deployment(program, folder, backup_seconds=5 * options.interval)
    chance = random.Random(options.seed)
    with contextlib.ExitStack() as stack:
        stack.callback(deployment.kill_all)
        deployment.start_all()
        workloads = start_workloads(deployment, work, options.interval, stack)
        usage = Usage(deployment)

        began = time.monotonic()
        for number in range(options.faults):
            usage.quarter = 4 * number // options.faults
            wait_until("a node was leader", deployment.leader)
            fault = draw_fault(deployment, chance)
            print(f"{time.strftime('%X')} fault {number + 1} of {options.faults}: {fault.signal.name} to {fault.process}", flush=True)
            fault.inject(deployment)

            time.sleep(max(0.0, began + (number + 1) * options.interval - time.monotonic()))
            if exited := deployment.exited():
                return [f"{name} has exited" for name in exited]
            wait_for_progress(workloads)
            if any(workload.violations for workload in workloads):
                break

        violations = usage.finish()
        print()
        for workload in workloads:
            workload.finish()
            print(f"{workload.name:28}{workload.summary()}", flush=True)
            violations += [f"{workload.name}: {violation}" for violation in workload.violations[:5]]
        violations += compare_copies(deployment, [it for it in workloads if isinstance(it, Ledger)])
        return violations + [f"{name} has exited" for name in deployment.exited()]


def main(program: str, work: str, arguments: list[str]) -> None:
    parser = argparse.ArgumentParser(prog="tests/applications/run soak", description=__doc__)
    parser.add_argument("--faults", type=int, default=120, help="how many faults are injected")
    parser.add_argument("--interval", type=int, default=60, help="the seconds between two faults")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="chooses the faults")
    options = parser.parse_args(arguments)
    if not shutil.which("minio"):
        sys.exit("the soak test needs MinIO as its bucket; install it, and put `minio` on the PATH")

    # The default action of these signals would leave the test's processes behind.
    for ending in signal.SIGTERM, signal.SIGHUP:
        signal.signal(ending, lambda *_: sys.exit("the test was interrupted"))

    folder = Path(tempfile.mkdtemp(prefix="soak-", dir=work))
    print(f"seed {options.seed}; the logs are in {folder}", flush=True)
    if violations := soak(program, work, folder, options):
        sys.exit("\nFAILED:\n" + "\n".join(violations))
    shutil.rmtree(folder)
    print("\nok")


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], sys.argv[3:])
