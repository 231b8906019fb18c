"""The processes of the soak test: three nodes with TLS and users, two gateways, and MinIO as their bucket."""

import contextlib
import json
import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

import redis
from cluster import PATIENCE_SECONDS, free_addresses
from redis.backoff import NoBackoff
from redis.retry import Retry

NODES = ["node-1", "node-2", "node-3"]
GATEWAYS = ["gateway-1", "gateway-2"]
BUCKET = "bucket"
BUCKET_URL = "s3://soak/site"
ACCESS_KEY, SECRET_KEY = "soak", "secret-of-the-soak-test"
BACKUPS_KEPT = 3


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {PATIENCE_SECONDS} s until {what}")
        time.sleep(0.5)


class Deployment:
    """Each process has a name. Its data is in the folder of that name, and its log is next to that folder."""

    def __init__(self, program: str, folder: Path, backup_seconds: int) -> None:
        self.program = program
        self.folder = folder
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        names = [*NODES, *GATEWAYS, BUCKET, "restored", "restored-peer", *(f"{node}-peer" for node in NODES)]
        self.addresses: dict[str, str] = dict(zip(names, free_addresses(len(names)), strict=True))

        self.keys = folder / "keys"
        subprocess.run([program, "init", self.keys, "--members=127.0.0.1,127.0.0.2,127.0.0.3"], capture_output=True, check=True)
        (self.keys / "s3").write_text(f"aws_access_key_id = {ACCESS_KEY}\naws_secret_access_key = {SECRET_KEY}\n")
        (folder / BUCKET / "soak").mkdir(parents=True)
        self.bucket_flags = [f"--s3-endpoint=http://{self.addresses[BUCKET]}", f"--s3-keys-file={self.keys}/s3"]
        self.tls_flags = [f"--tls-cert={self.keys}/node/node.crt", f"--tls-key={self.keys}/node/node.key"]

        self.commands = {node: self.node_command(node, backup_seconds) for node in NODES}
        self.commands |= {gateway: self.gateway_command(gateway) for gateway in GATEWAYS}
        self.commands[BUCKET] = ["minio", "server", f"{folder}/{BUCKET}", f"--address={self.addresses[BUCKET]}"]

    def node_command(self, node: str, backup_seconds: int) -> list[str]:
        words = [self.program, "serve", "--stop-with-stdin", f"--id={NODES.index(node) + 1}", f"--dir={self.folder}/{node}"]
        words += [f"--client-addr={self.addresses[node]}", f"--peer-addr={self.addresses[f'{node}-peer']}"]
        words += [f"--peer={number}={self.addresses[f'{peer}-peer']}" for number, peer in enumerate(NODES, 1) if peer != node]
        words += [f"--secret-file={self.keys}/node/secret", f"--users-file={self.keys}/node/users.acl", *self.tls_flags]
        words += [f"--backup-dir={BUCKET_URL}", f"--backup-every={backup_seconds}s", f"--backup-keep={BACKUPS_KEPT}"]
        return words + self.bucket_flags

    def gateway_command(self, gateway: str) -> list[str]:
        words = [self.program, "gateway", "--stop-with-stdin", f"--name={gateway}", f"--client-addr={self.addresses[gateway]}"]
        return [*words, f"--join={self.node_addresses()}", *self.login_flags("app")]

    def node_addresses(self) -> str:
        return ",".join(self.addresses[node] for node in NODES)

    def login_flags(self, user: str) -> list[str]:
        return [f"--user={user}", f"--password-file={self.keys}/{user}.password", f"--tls-ca={self.keys}/ca.crt"]

    def start(self, name: str) -> None:
        minio = {"MINIO_ROOT_USER": ACCESS_KEY, "MINIO_ROOT_PASSWORD": SECRET_KEY, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
        with open(self.folder / f"{name}.log", "a") as log:
            self.processes[name] = subprocess.Popen(
                self.commands[name], stdin=subprocess.PIPE, stdout=log, stderr=log, env=os.environ | minio
            )

    def start_all(self) -> None:
        for name in [BUCKET, *NODES, *GATEWAYS]:
            self.start(name)
        self.wait_until_serving([*NODES, *GATEWAYS])

    def kill_all(self) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()

    def exited(self) -> list[str]:
        return [name for name, process in self.processes.items() if process.poll() is not None]

    def url(self, name: str) -> str:
        if name in GATEWAYS:
            return f"redis://{self.addresses[name]}"
        password = (self.keys / "app.password").read_text().strip()
        return f"rediss://app:{password}@{self.addresses[name]}?ssl_ca_certs={self.keys}/ca.crt"

    def connect(self, name: str, **options: object) -> redis.Redis:
        """A client that never repeats a command, so that the caller knows how often each write was sent."""
        # The default for a connection, including its TLS handshake, is 5 s, which is as long as a node is paused.
        options |= {"socket_timeout": PATIENCE_SECONDS, "socket_connect_timeout": PATIENCE_SECONDS}
        return redis.from_url(self.url(name), retry=Retry(NoBackoff(), 0), **options)

    def is_serving(self, name: str) -> bool:
        with contextlib.suppress(redis.RedisError), self.connect(name) as client:
            client.get("probe")
            return True
        return False

    def wait_until_serving(self, names: list[str]) -> None:
        wait_until(f"{', '.join(names)} could serve", lambda: all(self.is_serving(name) for name in names))

    def operate(self, *words: str) -> subprocess.CompletedProcess[str]:
        """Runs a subcommand of `oarlock` as the administrator."""
        command = [self.program, *words, f"--addr={self.node_addresses()}", *self.login_flags("admin")]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    def leader(self) -> str | None:
        members = json.loads(self.operate("status", "--json").stdout or "{}").get("members", [])
        return next((NODES[it["id"] - 1] for it in members if (it.get("status") or {}).get("role") == "Leader"), None)

    def start_restored_node(self) -> str:
        """Restores the bucket's backup and log as a new cluster, and returns the name of its node."""
        name = "restored"
        node = ["--id=9", f"--dir={self.folder}/{name}"]
        node += [f"--client-addr={self.addresses[name]}", f"--peer-addr={self.addresses[f'{name}-peer']}"]
        subprocess.run([self.program, "restore", BUCKET_URL, *node, *self.bucket_flags], stdout=subprocess.DEVNULL, check=True)

        self.commands[name] = [self.program, "serve", "--stop-with-stdin", *node, *self.tls_flags]
        self.start(name)
        self.wait_until_serving([name])
        return name
