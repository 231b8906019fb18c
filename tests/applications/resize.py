#!/usr/bin/env python3
"""Grows a cluster with placed groups from three nodes to six and shrinks it again, under BullMQ.

    tests/applications/resize.py OARLOCK [FOLDER]

FOLDER has BullMQ in its `node_modules`. By default it is target/applications, which `run` fills.

Each group has a queue, and every node has workers, blocked clients and subscribers for every queue. Beside them, 64 clients
write at the first three nodes. The run fails for any error, for a broken connection, for a lost write, and for a job or a
message that is lost or comes twice. It then keeps the nodes' logs.
"""

import binascii
import itertools
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import NODES, PATIENCE_SECONDS, Cluster

HERE = Path(__file__).resolve().parent
GROUPS = 4
NEW_NODES = (4, 5, 6)
SLOTS = 16384
WRITERS = 64
KEYS_OF_WRITER = 10
# What the clients of one node can go through, by whether the node had their queue's replica before a change and after it.
FATES = {(True, False): "lost the replica", (False, True): "gained it", (False, False): "stayed without it"}


def groups_of(cluster):
    """For each group with slots: its nodes, and the first range of its slots."""
    rows = [line.split() for line in cluster.operate("group", "list").splitlines()[1:]]
    rows = [row for row in rows if row[0].isdigit() and len(row) > 5]
    return {row[0]: ({int(node) for node in row[4].split(",")}, [int(end) for end in row[5].split("-")]) for row in rows}


def tag_within(first, last):
    return next(f"{{{n}}}" for n in itertools.count() if first <= binascii.crc_hqx(str(n).encode(), 0) % SLOTS <= last)


def place_groups(cluster):
    cluster.leader()
    cluster.operate("group", "replicas", "3")
    for _ in range(GROUPS - 1):
        cluster.operate("group", "add")


class Clients:
    """The process of `queues/bullmq_resize.mjs`."""

    def __init__(self, cluster, script):
        self.cluster, self.nodes, self.fates = cluster, set(), dict.fromkeys(FATES.values(), 0)
        tags = [tag_within(*slots) for _, slots in groups_of(cluster).values()]
        words = ["node", script, cluster.clients[1], *tags]
        self.process = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1)

    def tell(self, line):
        print(line, file=self.process.stdin)
        reply = self.process.stdout.readline().strip()
        if not reply:
            sys.exit(f"the clients have failed at `{line}`")
        return reply

    def connect(self, node):
        self.tell(f"connect {self.cluster.clients[node]}")
        self.nodes.add(node)

    def disconnect(self, node):
        self.tell(f"disconnect {self.cluster.clients[node]}")
        self.nodes.remove(node)

    def watch(self, change, node):
        """Makes a change, and counts what it does to the nodes that have clients."""
        before, began = groups_of(self.cluster), time.monotonic()
        change(node)
        took, after = time.monotonic() - began, groups_of(self.cluster)
        for group, client_node in itertools.product(after, self.nodes):
            if fate := FATES.get((client_node in before[group][0], client_node in after[group][0])):
                self.fates[fate] += 1
        places = " ".join(",".join(map(str, sorted(nodes))) for nodes, _ in after.values())
        print(f"{change.__name__} {node}: {took:.1f} s, the queues are on {places}; {self.tell('catch-up')}", flush=True)


def write_until(is_over, address, writer):
    """Counts up its own keys in turn, and checks each reply. Returns the seconds that each write took."""
    host, port = address.rsplit(":", 1)
    waits = []
    with socket.create_connection((host, port), PATIENCE_SECONDS) as connection, connection.makefile("rb") as replies:
        while not is_over.is_set():
            count, key = divmod(len(waits), KEYS_OF_WRITER)
            began = time.monotonic()
            connection.sendall(f"INCR writer:{writer}:{key}\r\n".encode())
            if (reply := replies.readline()) != f":{count + 1}\r\n".encode():
                sys.exit(f"writer {writer} expected {count + 1}, and got {reply}")
            waits.append(time.monotonic() - began)
    return waits


def resize_under_writers(cluster, clients):
    is_over = threading.Event()
    with ThreadPoolExecutor(WRITERS) as pool:
        nodes = zip(range(WRITERS), itertools.cycle(NODES))
        writers = [pool.submit(write_until, is_over, cluster.clients[node], writer) for writer, node in nodes]
        try:
            resize(cluster, clients)
        finally:
            is_over.set()
    waits = [wait for writer in writers for wait in writer.result()]
    print(f"{len(waits)} writes, none lost; the longest waited {max(waits) * 1000:.0f} ms")


def resize(cluster, clients):
    for node in NODES:
        clients.connect(node)
    for node in NEW_NODES:
        clients.watch(cluster.add, node)
        clients.connect(node)
    for node in reversed(NEW_NODES):
        # A node that is removed stops, so its clients leave first.
        clients.disconnect(node)
        clients.watch(cluster.remove, node)

    print(clients.tell("finish"))
    print("how often the node of a queue's clients:", ", ".join(f"{fate} {count}" for fate, count in clients.fates.items()))
    if clients.process.wait() != 0 or not all(clients.fates.values()):
        sys.exit("FAILED")


def main():
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    work = Path(sys.argv[2] if len(sys.argv) == 3 else HERE / "../../target/applications").resolve()
    # Node.js looks for packages beside the file that imports them.
    script = shutil.copy(HERE / "queues/bullmq_resize.mjs", work)
    folder = tempfile.mkdtemp(prefix="resize-", dir=work)
    print(f"the nodes are in {folder}", flush=True)

    with Cluster(str(Path(sys.argv[1]).resolve()), folder) as cluster:
        place_groups(cluster)
        clients = Clients(cluster, script)
        try:
            resize_under_writers(cluster, clients)
        finally:
            clients.process.kill()
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()
