#!/usr/bin/env python3
"""Finds documented commands, scripts and command lines that succeed with the previous release and fail with this one.

    tests/applications/previous_release.py PREVIOUS CURRENT [--seconds 60] [--seed N] [--only PART...]

Each part starts a cluster of each program in a temporary folder, and gives both the same generated input. A *break* is
an input that the previous release accepts, and that the current program rejects or replies to differently. An input that
only the current program accepts is not a break. Each kind of break is printed once, shortened, and the exit code is 1.

The input has only what the previous release's manual documents, itself or by reference to Redis. The texts of errors, the
contents of replies about the server, and the output of tools are not compared.

The part `slow-disk` needs strace.
"""

import argparse
import contextlib
import hashlib
import itertools
import random
import re
import shlex
import socket
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import command_lines
import random_commands
from cluster import NODES, PATIENCE_SECONDS, Cluster
from differential import (
    READ_ALL,
    Server,
    Step,
    connect_when_ready,
    draw_steps,
    on_the_wire,
    text_of,
)
from replies import Reply, comparable

Address = tuple[str, int]

MEMORY_LIMIT_BYTES = 1 << 20
BALLAST_BYTES = 8 << 10
# With much slower syncs, the nodes cannot elect a leader.
SYNC_DELAY_MICROS = 100_000
# Some results depend on timing. For example, deleted collections are freed in the background, so a full store does not
# always reject the same write. A case with a break is therefore repeated this often with each program.
REPETITIONS = 10
SAVE_IN_PROGRESS = Reply("-", "ERR Background save already in progress")

# The replies to these commands describe a process or a connection, so only their success is compared.
SERVER_COMMANDS = """
    ACL ( CAT | GENPASS | LIST | LOG [ count | RESET ] | USERS | WHOAMI | GETUSER name | DELUSER name | DRYRUN name GET key )
    ACL SETUSER name { ( ON | OFF | NOPASS | ALLKEYS | ALLCHANNELS | ALLCOMMANDS | +GET | -@WRITE | ~* | %R~* | >X | RESET ) }
    CLIENT ( ID | INFO | LIST | GETNAME | GETREDIR | TRACKINGINFO | UNPAUSE | SETNAME element | UNBLOCK count | KILL ID 999999 )
    CLIENT ( ( NO-EVICT | NO-TOUCH ) ( ON | OFF ) | CACHING ( YES | NO ) | SETINFO ( LIB-NAME | LIB-VER ) element | PAUSE millis [ WRITE ] )
    CLIENT TRACKING ( ON | OFF ) [ BCAST [ PREFIX element ] | OPTIN | OPTOUT ] [ NOLOOP ]
    CLUSTER ( INFO | MYID | MYSHARDID | NODES | SHARDS | SLOTS | KEYSLOT key | COUNTKEYSINSLOT count | GETKEYSINSLOT count count )
    COMMAND ( COUNT | ( INFO | DOCS ) GET | LIST FILTERBY PATTERN pattern | ( GETKEYS | GETKEYSANDFLAGS ) MSET key 1 key 2 )
    CONFIG ( GET pattern | RESETSTAT | REWRITE | SET ( NOTIFY-KEYSPACE-EVENTS ( KEA | K$ ) | SLOWLOG-MAX-LEN count | TIMEOUT 0 ) )
    ( ASKING | READONLY | READWRITE | PING [ element ] | ECHO element | TIME | ROLE | LASTSAVE | LOLWUT | MODULE LIST | RAFT STATUS )
    ( INFO [ ALL | SERVER | KEYSPACE | REPLICATION ] | SLOWLOG ( GET [ count ] | LEN | RESET ) | LATENCY ( LATEST | DOCTOR | RESET ) )
    ( MEMORY ( STATS | DOCTOR | PURGE | USAGE key ) | OBJECT ( ENCODING | FREQ | IDLETIME | REFCOUNT ) key | BGSAVE | BGREWRITEAOF )
    ( HELLO [ 2 | 3 ] [ AUTH DEFAULT X ] [ SETNAME name ] | AUTH [ name ] X | WAIT count millis | WAITAOF bit bit millis )
    ( SELECT ( 0 | 1 | index ) | SWAPDB 0 ( 1 | 2 ) | MOVE key 1 | FLUSHDB [ ASYNC | SYNC ] | DBSIZE | RANDOMKEY | KEYS pattern | SCAN scan )
    ( WATCH { key } | UNWATCH | MULTI | EXEC | EXEC | DISCARD | RESET | DUMP key | ( TOUCH | UNLINK ) { key } )
    ( ( PUBLISH | SPUBLISH ) name element | PUBSUB ( CHANNELS | NUMPAT | NUMSUB name | SHARDCHANNELS | SHARDNUMSUB name ) )
    ( ( SUBSCRIBE | PSUBSCRIBE | SSUBSCRIBE ) { name } | ( UNSUBSCRIBE | PUNSUBSCRIBE | SUNSUBSCRIBE ) [ name ] )
    ( SCRIPT ( EXISTS element | FLUSH | LOAD RETURN ) | FUNCTION ( DUMP | LIST | STATS ) )"""
SERVER_GRAMMAR = random_commands.parse(iter(" | ".join(SERVER_COMMANDS.strip().splitlines()).split()))

# In these Lua expressions, each `_` stands for another expression.
LUA_VALUES = ["1", "-0.5", "2^53", "1/0", "'a'", "'10'", "''", "true", "nil", "{}", "KEYS[1]", "ARGV[1]", "cjson.null", "redis.LOG_NOTICE"]
LUA_OPERATIONS = """{_, _} ; {ok = _} ; {err = _} ; {map = {a = _}} ; {double = _} ; (_ .. _) ; (_ + _) ; (_ % _) ; (_ == _) ; (_ or _) ; #(_)
    tostring(_) ; tonumber(_) ; type(_) ; select('#', _, _) ; {pcall(error, _)} ; string.rep(_, 3) ; string.format('%s %5.2f', _, _)
    {string.find(_, _)} ; table.concat({_, _}, ',') ; math.floor(_) ; bit.bxor(_, _) ; bit.tohex(_) ; cjson.encode(_) ; cjson.decode(_)
    cmsgpack.unpack(cmsgpack.pack(_)) ; struct.pack('>I2', _) ; redis.sha1hex(_) ; redis.status_reply(_) ; redis.error_reply(_)
    redis.call('rpush', KEYS[1], _) ; redis.pcall('set', KEYS[1], _) ; server.pcall('lrange', KEYS[1], 0, _) ; redis.call('publish', 'c', _)"""


@dataclass(frozen=True)
class Environment:
    """Where the commands run. `gateway` says whose gateway the current nodes have, if any."""

    gateway: str | None = None
    group_count: int = 1
    is_full: bool = False
    has_slow_disk: bool = False


ENVIRONMENTS = {
    "node": Environment(),
    "gateway": Environment(gateway="current"),
    "previous-gateway": Environment(gateway="previous"),
    "groups": Environment(gateway="current", group_count=2),
    "full-store": Environment(is_full=True),
    "full-store-gateway": Environment(gateway="current", is_full=True),
    "slow-disk": Environment(gateway="current", has_slow_disk=True),
}


@dataclass(frozen=True)
class Break:
    position: int
    name: str
    previous: Reply
    current: Reply

    def kind(self) -> tuple[str, str]:
        """Breaks with the same error are of one kind, whatever their command is."""
        if self.current.kind == "-":
            return "-", re.sub(r"'[^']*'|\d+| script: .*", "", self.current.value)
        return self.name, self.current.kind


def with_slow_disk(program: str, folder: str) -> str:
    """Returns a program that runs `program` with every fdatasync delayed."""
    strace = f"strace -DD -f --seccomp-bpf -o /dev/null -e trace=fdatasync -e inject=fdatasync:delay_exit={SYNC_DELAY_MICROS}"
    wrapper = Path(folder, "slow")
    wrapper.write_text(f'#!/bin/sh\nexec {strace} {shlex.quote(program)} "$@"\n')
    wrapper.chmod(0o755)
    return str(wrapper)


@contextlib.contextmanager
def running(program: str, gateway_program: str, environment: Environment) -> Iterator[Address]:
    """Starts three nodes, and yields the address of their gateway or of a follower."""
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        cluster = stack.enter_context(Cluster(with_slow_disk(program, folder) if environment.has_slow_disk else program, folder))
        leader = cluster.leader()
        for _ in range(1, environment.group_count):
            cluster.operate("group", "add")

        cluster.program = gateway_program
        follower = next(node for node in NODES if node != leader)
        text = cluster.start_gateway().removeprefix("redis://") if environment.gateway else cluster.clients[follower]
        host, port = text.split(":")
        connect_when_ready((host, int(port))).stream.close()
        yield host, int(port)


def reset(address: Address, environment: Environment) -> None:
    server = Server(address)
    with server.stream:
        server.pipeline([["CONFIG", "SET", "maxmemory", "0"], ["FLUSHALL"], ["FUNCTION", "FLUSH"], ["ACL", "DELUSER", "a", "b", "A", "c"]])
        if environment.is_full:
            ballast = [["SET", f"ballast{n}", "b" * BALLAST_BYTES] for n in range(MEMORY_LIMIT_BYTES // BALLAST_BYTES + 32)]
            replies = server.pipeline([["CONFIG", "SET", "maxmemory", str(MEMORY_LIMIT_BYTES)], ["SELECT", "9"], *ballast])
            assert replies[-1].value.startswith("OOM"), f"the store is not full: {replies[-1]}"


def replies_by_step(address: Address, steps: list[Step]) -> list[list[Reply]]:
    server = Server(address)
    with server.stream:
        return list(server.run(steps))


def data_break(steps: list[Step], *replies: list[list[Reply]]) -> Break | None:
    """Compares two programs' replies to `steps`, up to the first step after which their stores may hold different data."""
    for position, (step, *pair) in enumerate(zip(steps, *replies)):
        for words, previous, current in zip(step.commands, *pair):
            if previous.kind == "-" and current.kind != "-":
                return None
            # The reply to `HELLO` has the version and the connection's id.
            if words[0] == "HELLO" and current.kind != "-":
                continue
            if previous.kind != "-" and previous != current and comparable(words, previous) != comparable(words, current):
                return Break(position, words[0], previous, current)
    return None


def replies_until_closed(address: Address, steps: list[Step]) -> list[Reply]:
    """Sends `steps` as `nc -N` does: it closes its side of the connection before it has read any reply."""
    server = Server(address)
    with server.stream, socket.create_connection(address, PATIENCE_SECONDS) as connection:
        server.stream = connection.makefile("rwb")
        for words in (words for step in steps for words in on_the_wire(step)):
            connection.sendall("".join([f"*{len(words)}\r\n", *(f"${len(word)}\r\n{word}\r\n" for word in words)]).encode("latin-1"))
        connection.shutdown(socket.SHUT_WR)

        replies = []
        while server.stream.peek(1):
            reply = server.receive()
            parts = [server.receive() for _ in range(int(reply.value))] if reply.kind == ">" else reply.value
            # Messages and invalidations are not replies, and may arrive at any time.
            if not (reply.kind in ">*" and parts and re.search("message|invalidate", str(parts[0].value))):
                replies.append(reply)
        return replies


def server_break(steps: list[Step], *replies: list[Reply]) -> Break | None:
    """Compares only which commands succeed. A command may have several replies, so a break is ascribed to the last step."""
    for previous, current in itertools.zip_longest(*replies, fillvalue=Reply("-", "(no reply)")):
        # Whether an earlier `BGSAVE` has finished depends only on the speed of the disk.
        if SAVE_IN_PROGRESS in (previous, current):
            continue
        if (previous.kind == "-") != (current.kind == "-"):
            return Break(len(steps) - 1, "a command", previous, current) if current.kind == "-" else None
    return None


def lua_expression(source: random.Random, depth: int) -> str:
    if depth == 0:
        return source.choice(LUA_VALUES)
    operation = source.choice(re.split(r" ; |\n +", LUA_OPERATIONS))
    return re.sub(r"\b_\b", lambda _: lua_expression(source, source.randrange(depth)), operation)


def draw_data_steps(source: random.Random, environment: Environment) -> list[Step]:
    steps = [Step("alone", [["HELLO", source.choice("23")]]), *draw_steps(source, list(random_commands.ALL_FAMILIES))]
    for _ in range(5):
        script = f"return {lua_expression(source, 3)}"
        arguments = ["1", "l1", "argument"]
        by_hash = [["SCRIPT", "LOAD", script], ["EVALSHA", hashlib.sha1(script.encode()).hexdigest(), *arguments]]
        position = source.randint(1, len(steps))
        steps[position:position] = [Step("alone", [words]) for words in source.choice([by_hash, [["EVAL", script, *arguments]]])]

    if environment.is_full:
        # With large elements, a case uses up the reserves above the limit.
        padding = "p" * source.choice([0, 2_000, 20_000])
        steps = [Step(step.way, [[word + padding if word in ("a", "b") else word for word in words] for words in step.commands]) for step in steps]
    return [*steps, *READ_ALL]


def draw_server_steps(source: random.Random, _: Environment) -> list[Step]:
    def command() -> list[str]:
        is_about_data = source.random() < 0.3
        words = random_commands.command(source.choice(["strings", "lists"]), source) if is_about_data else random_commands.expand(SERVER_GRAMMAR, source)
        return list(words)

    return [Step("alone", [command()]) for _ in range(20)]


def shorten(steps: list[Step], found: Break, run: Callable[[list[Step]], Break | None]) -> list[Step]:
    steps = steps[:found.position + 1]
    for width in (32, 8, 2, 1):
        for end in range(len(steps), 0, -width):
            fewer = steps[:max(0, end - width)] + steps[end:]
            if fewer and (again := run(fewer)) and again.kind() == found.kind():
                steps = fewer
    return steps


@dataclass(frozen=True)
class Comparison:
    """Runs one kind of case at the two programs."""

    previous: Address
    current: Address
    environment: Environment
    is_about_data: bool

    def play(self, address: Address, steps: list[Step]) -> list[Any]:
        reset(address, self.environment)
        return replies_by_step(address, steps) if self.is_about_data else replies_until_closed(address, steps)

    def break_at(self, address: Address, steps: list[Step], expected: list[Any]) -> Break | None:
        compare = data_break if self.is_about_data else server_break
        return compare(steps, expected, self.play(address, steps))

    def find_break(self, steps: list[Step]) -> Break | None:
        return self.break_at(self.current, steps, self.play(self.previous, steps))

    def is_reproducible(self, steps: list[Step], expected: list[Any]) -> bool:
        """Whether the previous release always gives the `expected` replies, and the current program breaks them again."""
        def breaks_again(address: Address) -> bool:
            return any(self.break_at(address, steps, expected) for _ in range(REPETITIONS))

        return breaks_again(self.current) and not breaks_again(self.previous)


def compare_commands(name: str, programs: dict[str, str], seeds: Callable[[], Iterator[int]]) -> int:
    """Returns the number of cases with a break."""
    environment = ENVIRONMENTS[name]
    kinds: Counter[tuple[str, str]] = Counter()
    case_count = ignored_count = 0
    with contextlib.ExitStack() as stack:
        previous = stack.enter_context(running(programs["previous"], programs["previous"], environment))
        current = stack.enter_context(running(programs["current"], programs[environment.gateway or "current"], environment))
        for seed in seeds():
            comparison = Comparison(previous, current, environment, is_about_data=seed % 2 == 1)
            steps = (draw_data_steps if comparison.is_about_data else draw_server_steps)(random.Random(seed), environment)
            case_count += 1
            expected = comparison.play(previous, steps)
            if not (found := comparison.break_at(current, steps, expected)):
                continue
            # A later step whose reply depends on timing must not excuse this break.
            if not comparison.is_reproducible(steps[:found.position + 1], expected):
                ignored_count += 1
                print(f"--only {name} --seed {seed}: ignored, because the result depends on timing", flush=True)
                continue

            kinds[found.kind()] += 1
            if kinds[found.kind()] == 1:
                print(f"--only {name} --seed {seed} --seconds 0:")
                for step in steps if environment.has_slow_disk else shorten(steps, found, comparison.find_break):
                    for words in on_the_wire(step):
                        print("   ", shlex.join(word if len(word) < 200 else f"({len(word)} bytes)" for word in words))
                print(f"  previous: {text_of(found.previous)[:300]}\n  current:  {text_of(found.current)[:300]}", flush=True)

    print(f"{name}: {case_count} cases, {ignored_count} ignored, {kinds.total()} with a break, of {len(kinds)} kinds", flush=True)
    return kinds.total()


def main() -> int:
    parts = [*ENVIRONMENTS, "command-lines"]
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("previous", help="the program of the previous release")
    parser.add_argument("current", help="the program under test")
    parser.add_argument("--seed", type=int, default=random.randrange(10**9), help="of each part's first case (default: a fresh one)")
    parser.add_argument("--seconds", type=float, default=60, help="how long each part starts new cases; 0 runs one case (default: 60)")
    parser.add_argument("--only", nargs="+", choices=parts, default=parts, metavar="PART", help=f"any of {', '.join(parts)}")
    arguments = parser.parse_args()
    programs = {"previous": str(Path(arguments.previous).resolve()), "current": str(Path(arguments.current).resolve())}

    def seeds() -> Iterator[int]:
        deadline = time.monotonic() + arguments.seconds
        yield arguments.seed
        yield from itertools.takewhile(lambda _: time.monotonic() < deadline, itertools.count(arguments.seed + 1))

    break_count = 0
    for part in arguments.only:
        break_count += compare_commands(part, programs, seeds) if part in ENVIRONMENTS else command_lines.compare(programs, seeds)
    return 1 if break_count else 0


if __name__ == "__main__":
    sys.exit(main())
