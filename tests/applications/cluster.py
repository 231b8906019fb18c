"""Three nodes on this machine, which can be killed and started again, or made to hang. More nodes and a gateway can join them."""

import json
import signal
import socket
import subprocess
import sys
import time

PATIENCE_SECONDS = 120
NODES = (1, 2, 3)


def free_addresses(count):
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    addresses = [f"127.0.0.1:{each.getsockname()[1]}" for each in sockets]
    for each in sockets:
        each.close()
    return addresses


class Cluster:
    def __init__(self, program, folder, disk_bytes=None):
        """With `disk_bytes`, each node has a file system of that size. Only root can mount those."""
        self.program, self.folder, self.disk_bytes, self.processes = program, folder, disk_bytes, {}
        addresses = free_addresses(9)
        self.clients, self.peers = dict(zip(NODES, addresses)), dict(zip(NODES, addresses[3:]))
        self.sentinels = dict(zip(NODES, addresses[6:]))

    def __enter__(self):
        for node in NODES:
            if self.disk_bytes:
                subprocess.run(["mount", "--mkdir", "-t", "tmpfs", "-o", f"size={self.disk_bytes}", "none", f"{self.folder}/{node}"], check=True)
            self.start(node)
        return self

    def __exit__(self, *_):
        for node in self.processes:
            self.kill(node)
        for node in NODES if self.disk_bytes else ():
            subprocess.run(["umount", f"{self.folder}/{node}"], check=True)

    def start(self, node):
        words = [self.program, "serve", "--stop-with-stdin", f"--id={node}", f"--dir={self.folder}/{node}"]
        words += [f"--client-addr={self.clients[node]}", f"--peer-addr={self.peers[node]}"]
        if self.disk_bytes:
            words += ["--segment-bytes=1048576"]
        if node in NODES:
            words += [f"--peer={other}={self.peers[other]}" for other in NODES if other != node]
            words += [f"--sentinel-addr={self.sentinels[node]}"]
        else:
            words += [f"--join={self.clients[1]}"]
        with open(f"{self.folder}/{node}.log", "a") as log:
            self.processes[node] = subprocess.Popen(words, stdin=subprocess.PIPE, stderr=log)

    def start_gateway(self):
        """Returns its URL."""
        [address] = free_addresses(1)
        words = [self.program, "gateway", "--stop-with-stdin", f"--join={','.join(self.clients.values())}", f"--client-addr={address}"]
        with open(f"{self.folder}/gateway.log", "a") as log:
            self.processes["gateway"] = subprocess.Popen(words, stdin=subprocess.PIPE, stderr=log)
        return f"redis://{address}"

    def add(self, node):
        """Starts a new node, and waits until it is a member and has its replicas."""
        self.clients[node], self.peers[node] = free_addresses(2)
        self.start(node)
        self.operate("member", "add", f"{node}={self.peers[node]}/{self.clients[node]}", f"--timeout={PATIENCE_SECONDS}")

    def remove(self, node):
        self.operate("member", "remove", str(node), f"--timeout={PATIENCE_SECONDS}")

    def operate(self, *words):
        """Runs a subcommand of `oarlock` at node 1, and returns its output. It must succeed."""
        done = subprocess.run([self.program, *words, "--addr", self.clients[1]], capture_output=True, text=True)
        if done.returncode != 0:
            sys.exit(f"`oarlock {' '.join(words)}` failed: {done.stderr}")
        return done.stdout

    def kill(self, node):
        self.processes[node].kill()
        self.processes[node].wait()

    def hang(self, node):
        """The node's connections stay open, and it answers none of them."""
        self.processes[node].send_signal(signal.SIGSTOP)

    def wake(self, node):
        self.processes[node].send_signal(signal.SIGCONT)

    def leader(self):
        """Waits until one node leads and the other two follow it."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while time.monotonic() < deadline:
            status = subprocess.run([self.program, "status", "--json", "--addr", self.clients[1]], capture_output=True)
            members = json.loads(status.stdout)["members"] if status.returncode == 0 else []
            roles = {member["id"]: (member.get("status") or {}).get("role") for member in members}
            if list(roles.values()).count("Follower") == 2 and "Leader" in roles.values():
                return next(node for node in roles if roles[node] == "Leader")
            time.sleep(0.05)
        sys.exit("the nodes have elected no leader")
