"""A producer and a worker that use the gateway in their pod, and record what happens in a file under /records.

The client never retries or reconnects, so it cannot hide an error reply or a closed connection.
"""

import itertools
import os
import signal
import socket
import threading
import time
from collections.abc import Callable

POD = os.environ["HOSTNAME"]
JOB_SECONDS = 0.02
REPLY_TIMEOUT_SECONDS = 30

records = os.open(f"/records/{POD}", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
stopping = threading.Event()


def record(kind: str, text: str) -> None:
    os.write(records, f"{kind} {text}\n".encode())


class Client:
    def __init__(self) -> None:
        self.socket = socket.create_connection(("127.0.0.1", 6379), REPLY_TIMEOUT_SECONDS)
        self.replies = self.socket.makefile("rb")

    def call(self, command: str) -> list[str]:
        self.socket.sendall(f"{command}\r\n".encode())
        return self.read_reply()

    def read_reply(self) -> list[str]:
        """Returns the reply's numbers and strings as a flat list, which is empty for a null."""
        line = self.replies.readline().decode().strip()
        match line[:1]:
            case ":":
                return [line[1:]]
            case "$":
                return [self.replies.readline().decode().strip()]
            case "*":
                return [value for _ in range(int(line[1:])) for value in self.read_reply()]
            case _:
                raise ConnectionError(line or "the gateway has closed the connection")


def produce() -> None:
    client = Client()
    for number in itertools.count():
        job = f"{POD}/{number}"
        started = time.monotonic()
        client.call(f"RPUSH jobs {job}")
        record("accepted", f"{job} {time.monotonic() - started:.3f}")
        if stopping.wait(2 * JOB_SECONDS):
            return


def work() -> None:
    client = Client()
    while not stopping.is_set():
        if reply := client.call("BLPOP jobs 1"):
            time.sleep(JOB_SECONDS)
            record("done", reply[1])


def record_error_of(loop: Callable[[], None]) -> None:
    try:
        loop()
    except OSError as error:
        record("error", f"{POD}: {loop.__name__}: {error!r}")


signal.signal(signal.SIGTERM, lambda *_: stopping.set())
threads = [threading.Thread(target=record_error_of, args=[loop]) for loop in (produce, work)]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
