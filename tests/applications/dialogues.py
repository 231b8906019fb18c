"""Writes commands and Redis's replies as lines that kvserver/resp/src/resp/tests/recorded.rs replays. That file describes the format."""

from __future__ import annotations

import re
from collections.abc import Iterator

from replies import AnyOrder, Reply


def line(words: list[str], reply: Reply) -> str:
    command = " ".join(word if re.fullmatch(r"[\w$#*+.(\[-]+|[>=]", word, re.ASCII) else quoted(word) for word in words)
    return f"{command} => {' '.join(tokens(reply))}"


def quoted(text: str) -> str:
    return '"' + "".join(char if " " <= char <= "~" and char not in '"\\' else f"\\x{ord(char):02x}" for char in text) + '"'


def tokens(reply: Reply) -> Iterator[str]:
    kind, value = reply
    if value is None:
        yield kind + "?"
        return
    if isinstance(value, str):
        yield kind + (quoted(value) if kind in ("$", "+", "-", "=") else value)
        return

    # An element of a hash is a plain tuple of two replies.
    elements = [[item] if isinstance(item, Reply) else list(item) for item in value]
    count = sum(len(element) for element in elements)
    yield f"{kind}{count // 2 if kind == '%' else count}"
    if isinstance(value, AnyOrder) and len(elements) > 1:
        yield "unordered" if count == len(elements) else "unordered-pairs"
    for element in elements:
        for item in element:
            yield from tokens(item)
