"""What the applications of all Python libraries share: the nodes, the job, and the producer's loop."""

import os
import sys

NODES = [(host, int(port)) for host, port in (node.split(":") for node in os.environ["NODES"].split(","))]

PAYLOAD_BYTES = int(os.environ.get("PAYLOAD_BYTES", 0))

# Celery and RQ leave a node that hangs only with a class of their user's. Without it they run as they are.
EXPECTS_HANG = "EXPECTS_HANG" in os.environ


def note(number, payload=None):
    with open(os.environ["DONE_FILE"], "a") as done:
        done.write(f"{number}\n")


def produce(enqueue):
    for line in sys.stdin:
        try:
            enqueue(int(line), os.urandom(PAYLOAD_BYTES // 2).hex())
            print("ok", flush=True)
        except Exception as error:
            print(repr(error), repr(str(error)), flush=True)
