#!/usr/bin/env python3
"""Writes `word TAB 1` for each word of the input, and counts the lines."""
import sys

lines = 0
for line in sys.stdin:
    lines += 1
    for word in line.split():
        print(word, 1, sep="\t")
print(f"reporter:counter:input,lines,{lines}", file=sys.stderr)
