#!/usr/bin/env python3
"""Imports a Redis with BullMQ jobs in every state, and has workers finish them on Oarlock. Then Redis,
of version 7.2 or later, loads an export.

    tests/applications/migration.py OARLOCK REDIS_SERVER [FOLDER]

FOLDER has BullMQ in its `node_modules`. By default it is target/applications, which `run` fills.
"""

import json
import shutil
import socket
import subprocess
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path

from cluster import PATIENCE_SECONDS, Cluster

HERE = Path(__file__).resolve().parent


@contextmanager
def redis_in(folder, program, file):
    """The address of a Redis that loads `file`, if that exists."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    words = [program, "--bind", "127.0.0.1", "--port", str(port), "--dbfilename", file]
    server = subprocess.Popen(words + ["--repl-diskless-sync-delay", "0"], cwd=folder, stdout=subprocess.DEVNULL)
    try:
        yield f"127.0.0.1:{port}"
    finally:
        server.kill()
        server.wait()


def main(program, redis_server, packages=HERE / "../../target/applications"):
    program = str(Path(program).resolve())
    with tempfile.TemporaryDirectory() as folder, Cluster(program, folder) as cluster:
        # Node.js looks for packages beside the file that imports them.
        script = shutil.copy(HERE / "queues/bullmq_states.mjs", folder)
        Path(folder, "node_modules").symlink_to(Path(packages, "node_modules").resolve())

        def counts_after(action, address):
            return json.loads(subprocess.check_output(["node", script, action, address], timeout=PATIENCE_SECONDS))

        node = cluster.clients[cluster.leader()]
        with redis_in(folder, redis_server, "source.rdb") as source:
            before = counts_after("fill", source)
            subprocess.run([program, "import", f"redis://{source}", "--addr", node], cwd=folder, check=True)
        imported = counts_after("count", node)
        finished = counts_after("finish", node)

        subprocess.run([program, "export", "export.rdb", "--addr", node], cwd=folder, check=True)
        with redis_in(folder, redis_server, "export.rdb") as loaded:
            assert counts_after("count", loaded) == finished, "Redis must have the exported jobs"

    print(f"in Redis:  {before}\nimported:  {imported}\nfinished:  {finished}")
    states = ("completed", "failed", "active", "waiting", "prioritized", "delayed", "waiting-children")
    assert all(before["states"][state] for state in states), "each state must have jobs"
    assert imported == before, "the states must be those in Redis"
    for name, counts in finished.items():
        assert counts["completed"] == sum(counts.values()) == sum(before[name].values()) > 0, f"open jobs in {name}"
    print("all jobs are completed")


if __name__ == "__main__":
    main(*sys.argv[1:])
