#!/usr/bin/env python3
"""Compares Oarlock's replies on collections with those of Redis 7.2.

It starts three nodes and one Redis in a temporary folder. Each case sends the same random commands to a follower and to
Redis, in RESP2 or RESP3: alone, in a transaction, or from a script. Then it compares the keys, has each server restore
the other's DUMP of them, and compares them again. It prints a shortened case for each kind of difference, and then exits with 1.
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

import random_commands
from cluster import NODES, PATIENCE_SECONDS, Cluster

# `kind` is RESP's first character. `value` is a tuple of replies, or text.
Reply = collections.namedtuple("Reply", "kind value")
# `way` is "alone", "multi", "exchange" (of dumps), or the source of a script. Only "multi" has several commands.
Step = collections.namedtuple("Step", "way commands")
Difference = collections.namedtuple("Difference", "position command ours theirs")

STEPS_PER_CASE = 120
SCRIPTS = [f"redis.setresp({protocol}) return redis.{call}(unpack(ARGV))" for protocol in (2, 3) for call in ("call", "pcall")]
STORED_KEYS = random_commands.COLLECTIONS + [random_commands.LEX_KEY]
READERS = [["LRANGE", "0", "-1"], ["HGETALL"], ["SMEMBERS"], ["ZRANGE", "0", "-1", "WITHSCORES"], ["TTL"]]
READ_ALL = [Step("alone", [[name, key, *rest]]) for key in STORED_KEYS for name, *rest in READERS]
READ_ALL += [Step("alone", [["XINFO", "STREAM", key, "FULL", "COUNT", "0"]]) for key in STORED_KEYS]
READ_ALL += [Step("alone", [["PFCOUNT", key]]) for key in random_commands.COUNTER_KEYS]
EXCHANGE = Step("exchange", [["RESTORE"]])

UNORDERED = {"HKEYS", "HVALS", "SMEMBERS", "SINTER", "SUNION", "SDIFF", "SPOP"}
RANDOM = {"HRANDFIELD", "SRANDMEMBER", "ZRANDMEMBER"}
UNSTABLE_FIELDS = {"idle", "inactive", "seen-time", "active-time", "radix-tree-keys", "radix-tree-nodes"}
HIDDEN = Reply("?", "")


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


def comparable(words, reply):
    """`reply` without what depends on chance, on the clock, or on the order of a hash table."""
    name, (kind, value) = words[0], reply
    if kind == "-":
        return reply
    if name in RANDOM:
        return shape(reply)
    if name == "TTL":
        return HIDDEN if int(value) > 0 else reply
    if name.startswith(("Z", "BZ")) and name != "ZSCAN":
        return without_negative_zero(reply)
    if isinstance(value, str):
        return reply
    if name in UNORDERED:
        return Reply(kind, sorted(value))
    if name == "HGETALL":
        return Reply(kind, sorted(zip(value[::2], value[1::2])))
    if name in ("HSCAN", "SSCAN", "ZSCAN"):
        cursor, page = value
        if name == "ZSCAN":
            # Scores are compared as numbers, so that -0 equals 0.
            page = Reply(page.kind, [Reply(it.kind, float(it.value)) if n % 2 else it for n, it in enumerate(page.value)])
        return Reply(kind, (cursor, comparable(["SMEMBERS" if name == "SSCAN" else "HGETALL"], page)))
    return without_times(reply) if name in ("XINFO", "XPENDING") else reply


def shape(reply):
    return Reply(reply.kind, "" if isinstance(reply.value, str) else [shape(item) for item in reply.value])


def without_negative_zero(reply):
    """Oarlock stores the score -0 as 0."""
    if isinstance(reply.value, str):
        return Reply(reply.kind, "0") if reply.value == "-0" else reply
    return Reply(reply.kind, [without_negative_zero(item) for item in reply.value])


def without_times(reply):
    if isinstance(reply.value, str):
        return reply
    items = [without_times(item) for item in reply.value]
    kinds = "".join(item.kind for item in items)
    if kinds in ("$$::", "$::"):
        # A pending entry has its time before its count of deliveries.
        items[-2] = HIDDEN
    for at in range(1, len(items), 2):
        if items[at - 1].kind == "$" and items[at - 1].value in UNSTABLE_FIELDS:
            items[at] = HIDDEN
    return Reply(reply.kind, items)


def play(servers, protocol, steps):
    """Yields the replies of both servers to each step."""
    for server in servers:
        server.pipeline([["HELLO", str(protocol)], ["FLUSHALL"]])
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
    steps = [Step("alone", [words]) for words in random_commands.first_commands(source)]
    chosen = source.choices(families, k=3)
    for _ in range(STEPS_PER_CASE):
        way = source.choices(["alone", "multi", source.choice(SCRIPTS)], [6, 1, 2])[0]
        commands = [random_commands.command(source.choice(chosen), source) for _ in range(3 if way == "multi" else 1)]
        # Redis refuses BLOCK in a script.
        steps.append(Step("alone" if way in SCRIPTS and "BLOCK" in commands[0] else way, commands))
    return steps


def text_of(item):
    if isinstance(item, Reply):
        return item.kind + text_of(item.value)
    return repr(item) if isinstance(item, (str, float)) else "[" + " ".join(map(text_of, item)) + "]"


def report(seed, protocol, steps, difference):
    print(f"--seed {seed} --seconds 0, RESP{protocol}:")
    for step in steps:
        for words in [["(each restores the other's dumps)"]] if step is EXCHANGE else on_the_wire(step):
            print("   ", " ".join(word if re.fullmatch(r"[!-~]{1,40}", word) else repr(word[:60]) for word in words)[:200])
    ours, theirs = text_of(difference.ours), text_of(difference.theirs)
    start = max(0, len(os.path.commonprefix([ours, theirs])) - 100)
    print(f"  {difference.command[0]} at Oarlock: {ours[start:][:240]}\n  {difference.command[0]} at Redis:   {theirs[start:][:240]}", flush=True)


def connect_when_ready(address):
    """A new cluster takes commands on collections once it has reached level 2."""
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


def compare(servers, arguments):
    deadline = time.monotonic() + arguments.seconds
    kinds = collections.Counter()
    command_count = 0
    for seed in itertools.count(arguments.seed):
        source = random.Random(seed)
        protocol = source.choice([2, 3])
        steps = draw_steps(source, arguments.families)
        command_count += sum(len(step.commands) for step in steps)
        steps += READ_ALL + [EXCHANGE] + READ_ALL

        if difference := first_difference(servers, protocol, steps):
            if not kinds[kind_of(difference)]:
                report(seed, protocol, *shorten(servers, protocol, steps, difference))
            kinds[kind_of(difference)] += 1
        if time.monotonic() >= deadline:
            print(f"seeds {arguments.seed} to {seed}: {command_count} commands, {kinds.total()} cases differ, in {len(kinds)} kinds")
            return 1 if kinds else 0


def main():
    families = list(random_commands.FAMILIES)
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("oarlock", help="the program under test")
    parser.add_argument("redis_server", help="the program redis-server, of version 7.2")
    parser.add_argument("--seed", type=int, default=random.randrange(10**9), help="of the first case (default: a fresh one)")
    parser.add_argument("--seconds", type=float, default=60, help="how long to go on; 0 runs one case (default: 60)")
    parser.add_argument("--families", nargs="+", choices=families, default=families, help="a seed replays with the same ones only")
    arguments = parser.parse_args()

    with tempfile.TemporaryDirectory() as folder, Cluster(arguments.oarlock, folder) as cluster:
        with running_redis(arguments.redis_server, folder) as redis:
            leader = cluster.leader()
            host, port = cluster.clients[next(node for node in NODES if node != leader)].split(":")
            return compare([connect_when_ready((host, int(port))), connect_when_ready(redis)], arguments)


if __name__ == "__main__":
    sys.exit(main())
