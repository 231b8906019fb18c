#!/usr/bin/env python3
"""Finds commands, scripts and command lines that succeed with the previous release and fail with this one.

    tests/applications/previous_release.py PREVIOUS CURRENT [--seconds 60] [--seed N] [--only PART...]

Each part starts a cluster of each program in a temporary folder, and gives both the same generated input. A *break* is
an input that the previous release accepts, and that the current program rejects or replies to differently. An input that
only the current program accepts is not a break. Each kind of break is printed once, shortened, and the exit code is 1.

The part `slow-disk` needs strace.
"""

import argparse
import contextlib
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
# Deleted collections are freed in the background, so a full store does not always reject the same write.
REPETITIONS_OF_A_BREAK = 3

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


def data_break(addresses: list[Address], steps: list[Step]) -> Break | None:
    """Compares the replies to `steps`, up to the first step after which the two stores may hold different data."""
    replies = []
    for address in addresses:
        server = Server(address)
        with server.stream:
            replies.append(list(server.run(steps)))

    for position, (step, *pair) in enumerate(zip(steps, *replies)):
        for words, previous, current in zip(step.commands, *pair):
            if previous.kind == "-" and current.kind != "-":
                return None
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


def server_break(addresses: list[Address], steps: list[Step]) -> Break | None:
    """Compares only which commands succeed. A command may have several replies, so a break is ascribed to the last step."""
    replies = [replies_until_closed(address, steps) for address in addresses]
    for previous, current in itertools.zip_longest(*replies, fillvalue=Reply("-", "(no reply)")):
        if (previous.kind == "-") != (current.kind == "-"):
            return Break(len(steps) - 1, "a command", previous, current) if current.kind == "-" else None
    return None


def lua_expression(source: random.Random, depth: int) -> str:
    if depth == 0:
        return source.choice(LUA_VALUES)
    operation = source.choice(re.split(r" ; |\n +", LUA_OPERATIONS))
    return re.sub(r"\b_\b", lambda _: lua_expression(source, source.randrange(depth)), operation)


def draw_data_steps(source: random.Random, environment: Environment) -> list[Step]:
    steps = [Step("alone", [["PING"]]), *draw_steps(source, list(random_commands.ALL_FAMILIES))]
    for _ in range(5):
        script = Step("alone", [["EVAL", f"return {lua_expression(source, 3)}", "1", "l1", "argument"]])
        steps.insert(source.randint(1, len(steps)), script)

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


def compare_commands(name: str, programs: dict[str, str], seeds: Callable[[], Iterator[int]]) -> int:
    """Returns the number of cases with a break."""
    environment = ENVIRONMENTS[name]
    kinds: Counter[tuple[str, str]] = Counter()
    command_count = 0
    with contextlib.ExitStack() as stack:
        addresses = [
            stack.enter_context(running(programs["previous"], programs["previous"], environment)),
            stack.enter_context(running(programs["current"], programs[environment.gateway or "current"], environment)),
        ]
        for seed in seeds():
            draw, find_break = (draw_data_steps, data_break) if seed % 2 else (draw_server_steps, server_break)

            def run(steps: list[Step], find_break: Callable[[list[Address], list[Step]], Break | None] = find_break) -> Break | None:
                for address in addresses:
                    reset(address, environment)
                return find_break(addresses, steps)

            steps = draw(random.Random(seed), environment)
            command_count += sum(len(step.commands) for step in steps)
            if not (found := run(steps)) or not all(run(steps) for _ in range(1, REPETITIONS_OF_A_BREAK)):
                continue

            kinds[found.kind()] += 1
            if kinds[found.kind()] == 1:
                print(f"--only {name} --seed {seed} --seconds 0:")
                for step in steps if environment.has_slow_disk else shorten(steps, found, run):
                    for words in on_the_wire(step):
                        print("   ", shlex.join(word if len(word) < 200 else f"({len(word)} bytes)" for word in words))
                print(f"  previous: {text_of(found.previous)[:300]}\n  current:  {text_of(found.current)[:300]}", flush=True)

    print(f"{name}: {command_count} commands, {kinds.total()} cases with a break, of {len(kinds)} kinds", flush=True)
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
