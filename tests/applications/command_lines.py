"""Random command lines for previous_release.py, which compares their exit codes.

A template is a shell command with the brackets of random_commands.py: `( A | B )` is a choice, and `[ A | B ]` a choice that
may be left out. Each template names every address that its command uses, so that no command reaches another machine.

The templates have only the flags and the forms of values that the manual shows. Anything else may change in any release.
"""

import contextlib
import os
import random
import re
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from cluster import PATIENCE_SECONDS, Cluster, free_addresses
from differential import connect_when_ready
from random_commands import parse

DURATION = "( 1s | 90s | 2m | 1h | 1d )"
SIZE = "( 128M | 256M | 1G | 2G )"
LOGGING = "[ --log-format ( text | json ) ] [ --log-level ( error | warn | info | debug | trace ) ]"
AT_NODE = "--addr ( $NODE | $NODES | $FREE_1,$NODE | localhost:${NODE#*:} ) [ --user default ]"
KEY = "( k | 'a b' | '' | 'é' | {t}x )"

# These must exit with 0.
TOOLS = f"""
    ( status | health | verify ) {AT_NODE} [ --json ]
    health {AT_NODE} [ --node | --before-stop ] [ --timeout {DURATION} ]
    ( member list [ --timeout ( 5 | 60 ) ] | group ( list | cancel ) ) {AT_NODE}
    ( ( put | append ) {KEY} ( v | -5 | '' | --stdin < words ) | get {KEY} [ --no-newline ] ) {AT_NODE}
    lock {KEY} [ --ttl {DURATION} ] --wait ( 0s | 1s ) {AT_NODE} -- true
    backup ( new | new/ | a/b | empty ) {AT_NODE} [ --timeout {DURATION} ]
    backup list ( ../backup | ../backup/ | empty | .. )
    export ( new.rdb | - ) ( {AT_NODE} | --from ../backup )
    import ../dump.rdb ( --check | --replace ) [ --state-dir ( state | empty ) ] [ --timeout {DURATION} ] {AT_NODE}
    restore ../backup --dir ( new | empty | a/b ) [ --id ( 1 | 9 ) ] [ --cluster-id 1 ] --peer-addr $FREE_1 --client-addr $FREE_2
    log ( verify | dump [ --find {KEY} ] [ --since 2020-01-01T00:00:00Z ] ) ( ../backup | empty )
    init ( new | empty ) --members ( 127.0.0.1 | 127.0.0.1,127.0.0.2,127.0.0.3 | localhost | ::1 ) [ --no-tls | --tls-name a.test ]
    ( completions ( bash | zsh | fish ) | man [ serve | member add ] [ --dir new ] | [ serve ] --help )
    mr count ( words | - < words ) [ --lines | --field 2 [ -d , ] ] [ --top ( 1 | 3 ) ] [ -i ] [ --trim ] [ --memory {SIZE} ] [ -o new ]
    mr count table ( --csv ( city | 2 | id,city ) | --json city ) [ --no-header | --header ] [ --no-quotes ] [ --skip-bad-records ]
    mr ( index | run --map cat --reduce ( cat | 'uniq -c' ) [ --reducers ( 1 | 3 ) ] ) words -o ( new | empty ) [ --workers 1 ] [ --force ]"""

NODE = "serve --dir ( new | empty | a/b ) --client-addr $FREE_1 --peer-addr $FREE_2"
BACKUPS = f"--backup-dir ( backups | new/backups ) [ --backup-every {DURATION} ] [ --backup-keep ( 1 | 24 ) ] [ --no-archive ]"
# These must reply to a client at $FREE_1.
SERVERS = f"""
    {NODE} --id ( 1 | 7 ) [ --memory {SIZE} ] [ --segment-bytes ( 4096 | 1048576 ) ] [ --snapshot-log-bytes ( 0 | 1000 ) ] {LOGGING}
    {NODE} --id 1 [ --hold-level 5 ] [ --zone a ] [ --one-master ] [ --cluster-id 1 ]
    {NODE} --id 1 [ --password-file password ] [ --secret-file secret ] [ --rescue-password-file password ] [ --http-addr $FREE_3 ]
    {NODE} --id 1 [ {BACKUPS} ] [ --verify-every ( off | {DURATION} ) ] [ --sentinel-addr $FREE_3 ] [ --no-bootstrap ]
    {NODE} --members $FREE_2 [ --expect 1 ] [ --remove-after {DURATION} ] [ --replace-after {DURATION} ]
    gateway --join ( $NODE | $NODES | $FREE_2,$NODE ) --client-addr $FREE_1 [ --wait {DURATION} ] [ --memory ( 64M | {SIZE} ) ] {LOGGING}
    gateway --join $NODES --client-addr $FREE_1 [ --name web-1 ] [ --http-addr $FREE_3 ] [ --client-password-file password ]"""

FILES = {
    "words": "row, row your boat\r\ngently down\n",
    "table": '\ufeffid,city\r\n1,"Ulm, Donau"\r\n2,Rom\r\n',
    "password": "a password of some length\n",
    "secret": "0123456789abcdef" * 4 + "\r\n",
}
START_SECONDS = 10


def draw(templates: str, source: random.Random) -> str:
    def expand(alternatives: list[list[object]]) -> Iterator[str]:
        for item in source.choice(alternatives):
            if not isinstance(item, tuple):
                yield str(item)
            elif item[0] == "(" or source.random() < 0.5:
                yield from expand(item[1])

    return " ".join(expand(parse(iter(source.choice(templates.strip().splitlines()).split()))))


def replies_to_ping(address: str) -> bool:
    host, port = address.split(":")
    with contextlib.suppress(OSError), socket.create_connection((host, int(port)), START_SECONDS) as connection:
        connection.sendall(b"PING\r\n")
        # A server that requires a password or TLS refuses the command, and is still serving.
        reply = connection.recv(100)
        return reply.startswith((b"+PONG", b"-NOAUTH")) or b"TLS" in reply
    return False


def failure_of(line: str, is_server: bool, cluster: Cluster) -> str | None:
    """Runs `line` in a new folder next to the cluster's backup. Returns its exit code and message, unless it succeeds."""
    folder = Path(cluster.folder, "work")
    shutil.rmtree(folder, ignore_errors=True)
    (folder / "empty").mkdir(parents=True)
    for name, text in FILES.items():
        (folder / name).write_bytes(text.encode())

    variables = {"PATH": os.environ["PATH"], "OARLOCK": cluster.program, "NODE": cluster.clients[1], "NODES": ",".join(cluster.clients.values())}
    variables |= {f"FREE_{number}": address for number, address in enumerate(free_addresses(3), 1)}
    with open(folder / "messages", "w+b") as messages:
        words = ["bash", "-c", f'exec "$OARLOCK" {line}']
        process = subprocess.Popen(words, cwd=folder, env=variables, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=messages)
        deadline = time.monotonic() + (START_SECONDS if is_server else PATIENCE_SECONDS)
        is_serving = False
        while process.poll() is None and not is_serving and time.monotonic() < deadline:
            time.sleep(0.02)
            is_serving = is_server and replies_to_ping(variables["FREE_1"])

        process.kill()
        exit_code = process.wait()
        if is_serving if is_server else exit_code == 0:
            return None
        messages.seek(0)
        return f"exit code {exit_code}: {messages.read().decode(errors='replace').strip()[-400:]}"


def compare(programs: dict[str, str], seeds: Callable[[], Iterator[int]]) -> int:
    """Returns the number of command lines that succeed only with the previous release."""
    kinds = set()
    line_count = success_count = break_count = 0
    with contextlib.ExitStack() as stack:
        clusters = [stack.enter_context(Cluster(program, stack.enter_context(tempfile.TemporaryDirectory()))) for program in programs.values()]
        for cluster in clusters:
            host, port = cluster.clients[cluster.leader()].split(":")
            connect_when_ready((host, int(port))).stream.close()
            # Both programs read the files that the previous release has written.
            clusters[0].operate("backup", f"{cluster.folder}/backup")
            clusters[0].operate("export", f"{cluster.folder}/dump.rdb")

        for seed in seeds():
            source = random.Random(seed)
            is_server = source.random() < 0.4
            line = draw(SERVERS if is_server else TOOLS, source)
            previous, current = [failure_of(line, is_server, cluster) for cluster in clusters]
            line_count += 1
            success_count += previous is None
            if previous is None and current is not None:
                break_count += 1
                if (kind := re.sub(r"\d+", "", current)) not in kinds:
                    kinds.add(kind)
                    print(f"--only command-lines --seed {seed} --seconds 0:\n    oarlock {line}\n  current: {current}", flush=True)

    print(f"command-lines: {line_count} lines, {success_count} accepted by the previous release, {break_count} breaks", flush=True)
    return break_count
