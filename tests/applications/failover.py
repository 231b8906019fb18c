"""Runs each check at a follower, and kills the leader meanwhile. The library must see no error.

A check prints a line after each round, and ends when its input is closed. Then it tests that its keys expire.
"""

import json
import socket
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

PATIENCE_SECONDS = 120
ROUNDS = 3  # before the kill, and again after it
NODES = (1, 2, 3)


class Cluster:
    def __init__(self, program, folder):
        self.program, self.folder, self.processes = program, folder, {}
        sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(6)]
        addresses = [f"127.0.0.1:{each.getsockname()[1]}" for each in sockets]
        self.clients, self.peers = dict(zip(NODES, addresses)), dict(zip(NODES, addresses[3:]))
        for each in sockets:
            each.close()

    def __enter__(self):
        for node in NODES:
            words = [self.program, "serve", "--stop-with-stdin", f"--id={node}", f"--dir={self.folder}/{node}"]
            words += [f"--client-addr={self.clients[node]}", f"--peer-addr={self.peers[node]}"]
            words += [f"--peer={other}={self.peers[other]}" for other in NODES if other != node]
            self.processes[node] = subprocess.Popen(words, stdin=subprocess.PIPE, stderr=subprocess.DEVNULL)
        return self

    def __exit__(self, *_):
        for process in self.processes.values():
            process.kill()
            process.wait()

    def leader(self):
        deadline = time.monotonic() + PATIENCE_SECONDS
        while time.monotonic() < deadline:
            status = subprocess.run([self.program, "status", "--json", "--addr", self.clients[1]], capture_output=True)
            members = json.loads(status.stdout)["members"] if status.returncode == 0 else []
            roles = {member["id"]: (member.get("status") or {}).get("role") for member in members}
            if list(roles.values()).count("Follower") == 2 and "Leader" in roles.values():
                return next(node for node in roles if roles[node] == "Leader")
            time.sleep(0.05)
        sys.exit("the nodes have elected no leader")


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
                cluster.processes[leader].kill()
                cluster.processes[leader].wait()
                killed_at = time.time()
            if rounds == 2 * ROUNDS:
                check.stdin.close()
        watchdog.cancel()
    return check.returncode == 0 and rounds >= 2 * ROUNDS


def main(program, work, *wanted):
    runners = [[sys.executable, Path(__file__).with_name("checks.py")], ["node", f"{work}/checks.mjs"]]
    checks = {name: runner for runner in runners for name in subprocess.check_output(runner, text=True).split()}
    if set(wanted) - set(checks):
        sys.exit(f"the checks are: {' '.join(checks)}")
    failed = []
    for name in wanted or checks:
        with tempfile.TemporaryDirectory() as folder, Cluster(program, folder) as cluster:
            if not passes(cluster, [*checks[name], name]):
                failed.append(name)
        print(f"{name:24}{'FAILED' if name in failed else 'ok'}", flush=True)
    sys.exit(f"failed: {' '.join(failed)}" if failed else 0)


main(*sys.argv[1:])
