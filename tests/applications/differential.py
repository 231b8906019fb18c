#!/usr/bin/env python3
"""Compares Oarlock's replies on all data types with those of Redis 7.4 or later.

It starts three nodes and one Redis in a temporary folder. Each case sends the same random commands to a follower and to
Redis, in RESP2 or RESP3: alone, in a transaction, or from a script. Then it compares the keys, has each server restore
the other's DUMP of them, and compares them again. It prints a shortened case for each kind of difference, and then exits with 1.

With --record it starts only Redis, and writes the dialogues that `cargo test recorded` replays. Each run writes the same file:

    tests/applications/differential.py --record kvserver/resp/testdata/redis-dialogues.txt /usr/bin/redis-server
    tests/applications/differential.py --record kvserver/resp/testdata/redis-8-dialogues.txt redis-8.8/src/redis-server
"""

import argparse
import collections
import contextlib
import itertools
import os
import random
import re
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator

import dialogues
import random_commands
from cluster import NODES, PATIENCE_SECONDS, Cluster
from replies import Reply, comparable

# `way` is "alone", "multi", "exchange" (of dumps), or the source of a script. Only "multi" has several commands.
Step = collections.namedtuple("Step", "way commands")
Difference = collections.namedtuple("Difference", "position command ours theirs")

STEPS_PER_CASE = 120
SCRIPTS = [f"redis.setresp({protocol}) return redis.{call}(unpack(ARGV))" for protocol in (2, 3) for call in ("call", "pcall")]
STORED_KEYS = random_commands.COLLECTIONS + [random_commands.LEX_KEY] + random_commands.STRING_KEYS
READERS = [["GET"], ["LRANGE", "0", "-1"], ["HGETALL"], ["SMEMBERS"], ["ZRANGE", "0", "-1", "WITHSCORES"], ["TTL"]]
READ_ALL = [Step("alone", [[name, key, *rest]]) for key in STORED_KEYS for name, *rest in READERS]
READ_ALL += [Step("alone", [["XINFO", "STREAM", key, "FULL", "COUNT", "0"]]) for key in STORED_KEYS]
READ_ALL += [Step("alone", [["PFCOUNT", key]]) for key in random_commands.COUNTER_KEYS]
# Redis 7.4.7 may crash in FUNCTION FLUSH.
EMPTY_ALL = [["FLUSHALL"], ["FUNCTION", "DELETE", "a"], ["FUNCTION", "DELETE", "b"]]
EXCHANGE = Step("exchange", [["RESTORE"]])

# The families that are recorded from each version of Redis. The streams of a case are soon empty, so Redis 8.8 gets several cases.
RECORDED_FAMILIES = {"7.4": list(random_commands.FAMILIES), "8.8": ["xackdel"] * 4}
# A recording has one case for each of those in each protocol, with this many steps.
RECORDED_STEPS = 100
# Each reply that holds a long element repeats it, which would make the file large.
RECORDED_WORD_MAX = 100


class Server:
    """A connection. Bytes travel as Latin-1 text, so that any payload survives."""

    def __init__(self, address):
        self.stream = socket.create_connection(address, PATIENCE_SECONDS).makefile("rwb")

    def pipeline(self, commands):
        for words in commands:
            self.stream.write("".join([f"*{len(words)}\r\n", *(f"${len(word)}\r\n{word}\r\n" for word in words)]).encode("latin-1"))
        self.stream.flush()
        return [self.receive() for _ in commands]

    def receive(self):
        head = self.stream.readline().decode("latin-1")
        if not head:
            sys.exit("a server has closed the connection")
        kind, text = head[0], head[1:-2]
        if kind in "$*" and text == "-1":
            return Reply(kind + text, "")
        if kind in "$=":
            return Reply(kind, self.stream.read(int(text) + 2)[:-2].decode("latin-1"))
        if kind in "*~%":
            return Reply(kind, tuple(self.receive() for _ in range(int(text) * (2 if kind == "%" else 1))))
        return Reply(kind, text)

    def run(self, steps):
        """The reply to each command of each step."""
        requests = [on_the_wire(step) for step in steps]
        replies = iter(self.pipeline([words for request in requests for words in request]))
        for step, request in zip(steps, requests):
            last = [next(replies) for _ in request][-1]
            yield last.value if step.way == "multi" and last.kind == "*" else [last] * len(step.commands)


def on_the_wire(step):
    if step.way == "multi":
        return [["MULTI"], *step.commands, ["EXEC"]]
    return step.commands if step.way == "alone" else [["EVAL", step.way, "0", *step.commands[0]]]


def play(servers, protocol, steps):
    """Yields the replies of both servers to each step."""
    for server in servers:
        server.pipeline([["HELLO", str(protocol)], *EMPTY_ALL])
    for is_exchange, run in itertools.groupby(steps, lambda step: step is EXCHANGE):
        run = list(run)
        if not is_exchange:
            yield from zip(*[list(server.run(run)) for server in servers])
            continue
        dumps = [server.pipeline([["DUMP", key] for key in STORED_KEYS]) for server in servers]
        restores = [[["RESTORE", key, "0", dump.value, "REPLACE"] for key, dump in zip(STORED_KEYS, own) if dump.kind == "$"] for own in dumps]
        yield [[Reply("*", server.pipeline(commands))] for server, commands in zip(servers, reversed(restores))]


def first_difference(servers, protocol, steps):
    for position, (step, replies) in enumerate(zip(steps, play(servers, protocol, steps))):
        for words, ours, theirs in zip(step.commands, *replies):
            if ours != theirs and comparable(words, ours) != comparable(words, theirs):
                return Difference(position, words, comparable(words, ours), comparable(words, theirs))
    return None


def kind_of(difference):
    def summary(reply):
        return re.sub(r"'[^']*'|\d+| script: .*", "", reply.value) if reply.kind == "-" else reply.kind

    return difference.command[0], summary(difference.ours), summary(difference.theirs)


def shorten(servers, protocol, steps, difference):
    """Drops ever smaller runs of steps, as long as the same kind of difference stays."""
    steps = steps[:difference.position + 1]
    for width in (32, 8, 2, 1):
        for end in range(len(steps) - 1, 0, -width):
            fewer = steps[:max(0, end - width)] + steps[end:]
            found = first_difference(servers, protocol, fewer)
            if found and found.position == len(fewer) - 1 and kind_of(found) == kind_of(difference):
                steps, difference = fewer, found
    return steps, difference


def draw_steps(source, families):
    steps = [Step("alone", [words]) for words in random_commands.first_commands(source, [0, 0, 0, 0, 140, 600])]
    return steps + draw_commands(source, source.choices(families, k=3), STEPS_PER_CASE)


def draw_commands(source: random.Random, families: list[str], count: int) -> list[Step]:
    steps = []
    for _ in range(count):
        way = source.choices(["alone", "multi", source.choice(SCRIPTS)], [6, 1, 2])[0]
        commands = [random_commands.command(source.choice(families), source) for _ in range(3 if way == "multi" else 1)]
        # Redis refuses BLOCK in a script.
        steps.append(Step("alone" if way in SCRIPTS and "BLOCK" in commands[0] else way, commands))
    return steps


def text_of(item):
    if isinstance(item, Reply):
        return item.kind + text_of(item.value)
    if item is None:
        return "?"
    return repr(item) if isinstance(item, str) else "[" + " ".join(map(text_of, item)) + "]"


def report(seed, protocol, steps, difference):
    print(f"--seed {seed} --seconds 0, RESP{protocol}:")
    for step in steps:
        for words in [["(each restores the other's dumps)"]] if step is EXCHANGE else on_the_wire(step):
            print("   ", " ".join(word if re.fullmatch(r"[!-~]{1,40}", word) else repr(word[:60]) for word in words)[:200])
    ours, theirs = text_of(difference.ours), text_of(difference.theirs)
    start = max(0, len(os.path.commonprefix([ours, theirs])) - 100)
    print(f"  {difference.command[0]} at Oarlock: {ours[start:][:240]}\n  {difference.command[0]} at Redis:   {theirs[start:][:240]}", flush=True)


def connect_when_ready(address):
    deadline = time.monotonic() + PATIENCE_SECONDS
    while time.monotonic() < deadline:
        with contextlib.suppress(ConnectionRefusedError):
            server = Server(address)
            if server.pipeline([["RPUSH", "ready", "yes"]])[0].kind == ":":
                return server
        time.sleep(0.1)
    sys.exit(f"the server at {address} takes no list")


@contextlib.contextmanager
def running_redis(program, folder):
    with socket.create_server(("127.0.0.1", 0)) as probe:
        address = probe.getsockname()
    # With a high `hz`, short time-outs end soon. In the locale C, `SORT` compares bytes.
    words = [program, "--bind", address[0], "--port", str(address[1]), "--dir", folder, "--save", "", "--hz", "500"]
    with subprocess.Popen(words, stdout=subprocess.DEVNULL, env=os.environ | {"LC_ALL": "C"}) as process:
        try:
            yield address
        finally:
            process.kill()


def families_of(redis: Server) -> list[str]:
    """The families whose commands `redis` has."""
    later = random_commands.LATER_FAMILIES
    descriptions = redis.pipeline([["COMMAND", "INFO", *later]])[0].value
    return [*random_commands.FAMILIES, *(name for name, description in zip(later, descriptions) if description.kind == "*")]


def compare(servers, arguments):
    available = families_of(servers[1])
    families = arguments.families or available
    if missing := [family for family in families if family not in available]:
        sys.exit(f"this Redis lacks {', '.join(missing)}: name a later Redis, or other families")

    deadline = time.monotonic() + arguments.seconds
    kinds = collections.Counter()
    command_count = 0
    for seed in itertools.count(arguments.seed):
        source = random.Random(seed)
        protocol = source.choice([2, 3])
        steps = draw_steps(source, families)
        command_count += sum(len(step.commands) for step in steps)
        steps += READ_ALL + [EXCHANGE] + READ_ALL

        if difference := first_difference(servers, protocol, steps):
            if not kinds[kind_of(difference)]:
                report(seed, protocol, *shorten(servers, protocol, steps, difference))
            kinds[kind_of(difference)] += 1
        if time.monotonic() >= deadline:
            print(f"seeds {arguments.seed} to {seed}: {command_count} commands, {kinds.total()} cases differ, in {len(kinds)} kinds")
            return 1 if kinds else 0


def recorded_lines(redis: Server, step: Step) -> Iterator[str]:
    """Runs `step`, and yields each of its commands with the reply."""
    request = on_the_wire(step)
    *queued, last = redis.pipeline(request)
    if step.way != "multi":
        last = comparable(step.commands[0], last)
    elif last.kind == "*":
        last = Reply("*", [comparable(words, reply) for words, reply in zip(step.commands, last.value)])
    for words, reply in zip(request, [*queued, last]):
        yield dialogues.line(words, reply)


def recorded_case(redis: Server, family: str, protocol: int, source: random.Random) -> Iterator[str]:
    """Fills the keys, runs commands of `family`, and reads the keys."""
    steps = draw_commands(source, [family], RECORDED_STEPS)
    fills = [Step("alone", [words]) for words in random_commands.first_commands(source, [0] * 19 + [140])]
    steps = [step for step in fills + steps if all(len(word) <= RECORDED_WORD_MAX for words in step.commands for word in words)]

    redis.pipeline([["HELLO", str(protocol)], *EMPTY_ALL])
    yield f"\n[RESP{protocol}] {family}"
    for step in steps:
        yield from recorded_lines(redis, step)
    for step in READ_ALL:
        # Most readers do not fit their key: it is missing, or has another type.
        yield from (line for line in recorded_lines(redis, step) if not re.search(r' => (-.*|[*~%]0|[$]-1|_)$', line))


def record(redis: Server, path: str) -> int:
    version = re.findall(r"redis_version:(\d+\.\d+)", redis.pipeline([["INFO", "server"]])[0].value)[0]
    if version not in RECORDED_FAMILIES:
        sys.exit(f"this Redis has version {version}, and the recordings are from {' and '.join(RECORDED_FAMILIES)}")
    lines = [f"Recorded from Redis {version} by tests/applications/differential.py --record."]
    sources = {}
    for family, protocol in itertools.product(RECORDED_FAMILIES[version], (2, 3)):
        source = sources.setdefault((family, protocol), random.Random(f"{family} {protocol}"))
        lines += recorded_case(redis, family, protocol, source)
    with open(path, "w", encoding="ascii") as file:
        file.write("\n".join(lines) + "\n")
    return 0


def main():
    families = list(random_commands.ALL_FAMILIES)
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("oarlock", nargs="?", help="the program under test; not with --record")
    parser.add_argument("redis_server", help="the program redis-server, of version 7.4 or later; 7.4 or 8.8 with --record")
    parser.add_argument("--seed", type=int, default=random.randrange(10**9), help="of the first case (default: a fresh one)")
    parser.add_argument("--seconds", type=float, default=60, help="how long to go on; 0 runs one case (default: 60)")
    parser.add_argument("--families", nargs="+", choices=families, help="a seed replays with the same ones only (default: all that Redis has)")
    parser.add_argument("--record", metavar="FILE", help="write dialogues with Redis into this file, and compare nothing")
    arguments = parser.parse_args()
    if bool(arguments.oarlock) == bool(arguments.record):
        parser.error("name either the program under test, or a file with --record")

    if arguments.record:
        with tempfile.TemporaryDirectory() as folder, running_redis(arguments.redis_server, folder) as redis:
            return record(connect_when_ready(redis), arguments.record)

    with tempfile.TemporaryDirectory() as folder, Cluster(arguments.oarlock, folder) as cluster:
        with running_redis(arguments.redis_server, folder) as redis:
            leader = cluster.leader()
            host, port = cluster.clients[next(node for node in NODES if node != leader)].split(":")
            return compare([connect_when_ready((host, int(port))), connect_when_ready(redis)], arguments)


if __name__ == "__main__":
    sys.exit(main())
