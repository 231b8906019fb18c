"""Replies in RESP, and what two servers must agree on in the reply to a command."""

from __future__ import annotations

from typing import Any, NamedTuple


class Reply(NamedTuple):
    """`kind` is RESP's first character. `value` is a sequence of replies, or text, or None if any value will do."""

    kind: str
    value: Any


class AnyOrder(list[Any]):
    """The sorted elements of a set, or the sorted pairs of a hash."""


UNORDERED = {"HKEYS", "HVALS", "SMEMBERS", "SINTER", "SUNION", "SDIFF", "SPOP"}
RANDOM = {"HRANDFIELD", "SRANDMEMBER", "ZRANDMEMBER"}
UNSTABLE_FIELDS = {"idle", "inactive", "seen-time", "active-time", "radix-tree-keys", "radix-tree-nodes"}
LATER_FIELDS = {"idmp-duration", "idmp-maxsize", "pids-tracked", "iids-tracked", "iids-added", "iids-duplicates", "nacked-count"}


def comparable(words: list[str], reply: Reply) -> Reply:
    """`reply` without what depends on chance, on the clock, or on the order of a hash table."""
    name, (kind, value) = words[0], reply
    if kind == "-":
        return reply
    if name in RANDOM:
        return shape(reply)
    if name == "TTL":
        return shape(reply) if int(value) > 0 else reply
    if name.startswith(("Z", "BZ")) and name != "ZSCAN":
        return without_negative_zero(reply)
    if isinstance(value, str):
        return reply
    if name in ("HTTL", "HPTTL"):
        return Reply(kind, [comparable(["TTL"], item) for item in value])
    if name in UNORDERED:
        return Reply(kind, AnyOrder(sorted(value)))
    if name == "HGETALL":
        return Reply(kind, AnyOrder(sorted(zip(value[::2], value[1::2]))))
    if name in ("HSCAN", "SSCAN", "ZSCAN"):
        cursor, page = value
        has_pairs = name != "SSCAN" and "NOVALUES" not in words
        if name == "ZSCAN":
            page = without_negative_zero(page)
        return Reply(kind, (cursor, comparable(["HGETALL" if has_pairs else "SMEMBERS"], page)))
    if name == "XINFO":
        return without_times(without_later_fields(reply))
    return without_times(reply) if name in ("XPENDING", "XREADGROUP") else reply


def shape(reply: Reply) -> Reply:
    """The kinds and the lengths of `reply`, without its values. A null has no value to leave out."""
    if not isinstance(reply.value, str):
        return Reply(reply.kind, [shape(item) for item in reply.value])
    return reply if reply.kind in ("$-1", "*-1", "_") else Reply(reply.kind, None)


def without_negative_zero(reply: Reply) -> Reply:
    """Oarlock stores the score -0 as 0."""
    if isinstance(reply.value, str):
        return Reply(reply.kind, "0") if reply.value == "-0" else reply
    return Reply(reply.kind, [without_negative_zero(item) for item in reply.value])


def without_later_fields(reply: Reply) -> Reply:
    """`XINFO` has more fields in Redis 8 than in Redis 7.4."""
    if isinstance(reply.value, str):
        return reply
    names_at = {at for at, item in enumerate(reply.value) if item.kind == "$" and item.value in LATER_FIELDS}
    kept = [item for at, item in enumerate(reply.value) if at not in names_at and at - 1 not in names_at]
    return Reply(reply.kind, [without_later_fields(item) for item in kept])


def without_times(reply: Reply) -> Reply:
    if isinstance(reply.value, str):
        return reply
    items = [without_times(item) for item in reply.value]
    kinds = "".join(item.kind for item in items)
    if kinds in ("$$::", "$::", "$*::"):
        # A pending entry has its time before its count of deliveries.
        items[-2] = shape(items[-2])
    for at in range(1, len(items), 2):
        if items[at - 1].kind == "$" and items[at - 1].value in UNSTABLE_FIELDS:
            items[at] = shape(items[at])
    return Reply(reply.kind, items)
