"""Measures a producer's latency while other clients send expensive inputs that are within the broker's limits.

The exit status is 1 if a row's p99 grows more than 3 times, the broker's memory exceeds its budget, or the offenders' requests did not
do their work. bench/README.md has the method."""

import argparse
import os
import signal
import sys
from pathlib import Path

from brokers import tools, usage
from brokers.errors import BenchError

from .broker import running
from .bystanders import BYSTANDERS
from .measure import FAILURES, Result, measure
from .rows import ROWS

RATIO_MAX = 3
# A cheaper request was answered from a cache or by a shortcut, so the row says nothing about isolation.
REQUEST_CPU_MS_MIN = 2
MIB = 1 << 20
COLUMNS = ["p99 alone, ms", "p99 loaded, ms", "ratio", "requests", "CPU ms each", "broker cores", "offender cores", "peak RSS, MiB"]
NAME_WIDTH = max(map(len, ROWS))


def parse_arguments() -> argparse.Namespace:
    rows = "\n".join(f"  {name:{NAME_WIDTH}}  {row.__doc__}" for name, row in ROWS.items())
    parser = argparse.ArgumentParser(description=__doc__, epilog=f"rows:\n{rows}", formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--binary", type=Path, metavar="PATH", help="a Klamm build, instead of building one")
    add("--rows", type=lambda text: text.split(","), default=list(ROWS), metavar="NAME,…", help="the rows to run (default: all)")
    add("--seconds", type=float, default=5, metavar="N", help="the length of each of a row's two measurements (default: %(default)s)")
    add("--bystander", choices=BYSTANDERS, default="librdkafka", help="the measured producer (default: %(default)s)")
    add("--rate", type=int, default=500, metavar="N", help="the bystander's records per second (default: %(default)s)")
    add("--offenders", type=int, default=len(os.sched_getaffinity(0)), metavar="N", help="how many (default: one for each core)")
    add("--memory-mib", type=int, default=512, metavar="N", help="the broker's klamm.memory.bytes (default: %(default)s)")
    add("-c", "--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of the broker; may be repeated")
    add("--folder", type=Path, metavar="DIR", help="where the data goes; on a disk (default: $TMPDIR)")
    arguments = parser.parse_args()
    if unknown := [name for name in arguments.rows if name not in ROWS]:
        parser.error(f"unknown row {unknown[0]!r}; the rows are {', '.join(ROWS)}")
    if min(arguments.seconds, arguments.rate, arguments.offenders, arguments.memory_mib) <= 0:
        parser.error("--seconds, --rate, --offenders and --memory-mib must be positive")
    return arguments


def print_line(name: str, cells: list[str]) -> None:
    padded = [cell.rjust(len(column)) for cell, column in zip(cells, COLUMNS, strict=True)]
    print(f"| {name:{NAME_WIDTH}} | {' | '.join(padded)} |", flush=True)


def cells(result: Result, memory_mib: int) -> list[str]:
    latency = [f"{result.alone_p99_ms:.2f}", f"{result.loaded_p99_ms:.2f}", f"{result.ratio:.1f}"]
    work = [str(result.requests), f"{result.request_cpu_ms:.0f}", f"{result.broker_cores:.2f}", f"{result.offender_cores:.2f}"]
    return [*latency, *work, f"{result.peak_bytes / MIB:.0f} of {memory_mib}"]


def violations(result: Result, memory_mib: int) -> list[str]:
    found = []
    if result.ratio > RATIO_MAX:
        found.append(f"the bystander's p99 grew {result.ratio:.2f} times, which is more than {RATIO_MAX}")
    if result.peak_bytes > memory_mib * MIB:
        found.append(f"the broker's peak RSS of {result.peak_bytes / MIB:.1f} MiB is above its budget")
    if result.request_cpu_ms < REQUEST_CPU_MS_MIN:
        found.append(f"a request cost the broker only {result.request_cpu_ms:.2f} ms of CPU time, so the input is not expensive")
    return found


def main() -> int:
    arguments = parse_arguments()
    # An exception stops the broker and the offenders, and removes the data.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    try:
        binary = tools.executable(arguments.binary) if arguments.binary else tools.klamm(build=True)
    except BenchError as error:
        sys.exit(f"bench/run isolation: {error}")
    settings = [f"klamm.memory.bytes={arguments.memory_mib}MiB", *arguments.set]

    load = f"{arguments.bystander}, {arguments.rate} records/s for {arguments.seconds:g} s"
    print(f"{usage.machine()}; {arguments.offenders} offenders; {load}\n")
    print_line("row", COLUMNS)
    print_line("-" * NAME_WIDTH, [":".rjust(len(column), "-") for column in COLUMNS])
    failures, bystander = [], BYSTANDERS[arguments.bystander]
    for name in arguments.rows:
        try:
            with running(binary, settings, arguments.folder) as broker:
                result = measure(broker, ROWS[name], bystander, arguments.offenders, arguments.rate, arguments.seconds)
        except FAILURES as error:
            print_line(name, ["-"] * len(COLUMNS))
            failures.append(f"- {name} failed: {error}")
        else:
            print_line(name, cells(result, arguments.memory_mib))
            failures += [f"- {name}: {violation}" for violation in violations(result, arguments.memory_mib)]
    if failures:
        print("", *failures, sep="\n")
    return 1 if failures else 0
