"""Runs each check at a follower, and kills the leader meanwhile. The library must see no error.

A check prints a line after each round, and ends when its input is closed. Then it tests that its keys expire.
The libraries for job queues are run by `jobs.py`, or in a full store by `full.py`. With --gateway all are run by `gateway.py`.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

import full
import gateway
import jobs
from cluster import PATIENCE_SECONDS, Cluster

ROUNDS = 3  # before the kill, and again after it


def passes(cluster, command):
    leader = cluster.leader()
    url = f"redis://{cluster.clients[leader % 3 + 1]}/1"
    with subprocess.Popen([*command, url], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as check:
        watchdog = threading.Timer(PATIENCE_SECONDS, check.kill)
        watchdog.daemon = True
        watchdog.start()
        rounds, killed_at = 0, 0
        # Each line has the time at which its round began.
        for line in check.stdout:
            rounds += float(line) > killed_at
            if rounds == ROUNDS and not killed_at:
                cluster.kill(leader)
                killed_at = time.time()
            if rounds == 2 * ROUNDS:
                check.stdin.close()
        watchdog.cancel()
    return check.returncode == 0 and rounds >= 2 * ROUNDS


def main(program, work):
    runners = [[sys.executable, Path(__file__).with_name("checks.py")], ["node", f"{work}/checks.mjs"]]
    checks = {name: runner for runner in runners for name in subprocess.check_output(runner, text=True).split()}
    queues = jobs.commands(work)
    names = [*checks, *queues]

    parser = argparse.ArgumentParser(prog="tests/applications/run")
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"all by default: {' '.join(names)}")
    parser.add_argument("--jobs", type=int, default=200, help="how many jobs go through each queue")
    faults = parser.add_mutually_exclusive_group()
    faults.add_argument("--kills", type=int, default=1, help="how often a node is killed meanwhile")
    faults.add_argument("--hang", action="store_true", help="a queue's node hangs for good, and no node is killed")
    faults.add_argument("--full", action="store_true", help="a queue has filled maxmemory, and no node is killed")
    faults.add_argument("--full-disks", action="store_true", help="a queue has filled small disks; run it in `unshare --map-root-user --mount`")
    parser.add_argument("--gateway", action="store_true", help="the libraries have only a gateway's URL, and must notice nothing")
    parser.add_argument("--hangs", type=int, default=0, help="with --gateway: how often the leader hangs for a while")
    options = parser.parse_args(sys.argv[3:])
    if set(options.names) - set(names):
        sys.exit(f"the checks are: {' '.join(names)}")

    if options.hang:
        os.environ["EXPECTS_HANG"] = "1"

    failed = []
    for name in options.names or names:
        folder = tempfile.mkdtemp(prefix=f"{name}-", dir=work)
        with Cluster(program, folder, full.DISK_BYTES if options.full_disks else None) as cluster:
            if options.gateway:
                faults = gateway.Faults(options.kills, options.hangs)
                is_ok, report = (gateway.passes_jobs(cluster, name, work, options.jobs, faults) if name in queues
                                 else gateway.passes_check(cluster, [*checks[name], name], faults))
            elif name in queues and options.hang:
                is_ok, report = jobs.passes_hang(cluster, queues[name], options.jobs)
            elif name in queues and (options.full or options.full_disks):
                is_ok, report = full.passes(cluster, name, work)
            elif name in queues:
                is_ok, report = jobs.passes_kills(cluster, queues[name], options.jobs, options.kills)
            else:
                is_ok, report = passes(cluster, [*checks[name], name]), ""
        if is_ok:
            shutil.rmtree(folder)
        else:
            failed.append(name)
        print(f"{name:24}{'ok' if is_ok else f'FAILED, see {folder}'}  {report}".rstrip(), flush=True)
    sys.exit(f"failed: {' '.join(failed)}" if failed else 0)


main(*sys.argv[1:3])
