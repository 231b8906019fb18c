#!/usr/bin/env python3
"""Runs the map and the reduce command of `oarlock mr run` on Spark.

    spark-submit on_spark.py MAP REDUCE INPUT OUTPUT [REDUCERS]

Each command is a program with its arguments, and must exist on every executor.
"""
import sys
import zlib

from pyspark import SparkContext


def key_and_rest(line):
    """The sort key of a line: its key, and then the rest of it."""
    key, tab, value = line.partition("\t")
    return key, tab + value


def main(map_command, reduce_command, source, target, reducers="4"):
    with SparkContext(appName="streaming job") as spark:
        # Without checkCode, Spark ignores a command that fails.
        mapped = spark.textFile(source).pipe(map_command, checkCode=True)

        records = mapped.map(lambda line: (key_and_rest(line), None))
        shuffled = records.repartitionAndSortWithinPartitions(
            int(reducers), partitionFunc=lambda parts: zlib.crc32(parts[0].encode())
        )

        lines = shuffled.keys().map("".join)
        lines.pipe(reduce_command, checkCode=True).saveAsTextFile(target)


if __name__ == "__main__":
    if len(sys.argv) not in (5, 6):
        sys.exit(__doc__)
    main(*sys.argv[1:])
