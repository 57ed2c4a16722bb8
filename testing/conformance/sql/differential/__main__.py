"""Compares the Klamm that KLAMM_BIN names with a real PostgreSQL. The exit status is 1 after a difference or an internal error."""

import argparse
import contextlib
import signal
import sys

from .report import Report
from .schema import random_schema
from .search import KINDS, Options, search
from .verdicts import Outcome


def seed_range(text: str) -> range:
    start, separator, end = text.partition("..")
    return range(int(start), int(end) if separator else int(start) + 1)


def kind_list(text: str) -> list[str]:
    if unknown := [kind for kind in text.split(",") if kind not in KINDS]:
        raise argparse.ArgumentTypeError(f"{unknown[0]!r} is not one of {', '.join(KINDS)}")
    return text.split(",")


def main() -> int:
    defaults = Options()
    parser = argparse.ArgumentParser(prog="python -m differential", description=__doc__)
    parser.add_argument("--seeds", type=seed_range, default=range(1), metavar="A..B", help="from A up to but not including B, or one seed")
    parser.add_argument("--statements", type=int, default=defaults.statements, metavar="N", help="for each seed (%(default)s)")
    parser.add_argument("--kinds", type=kind_list, nargs="+", default=[list(KINDS)], metavar="KIND", help=f"some of {', '.join(KINDS)}")
    parser.add_argument("--repeat", type=int, default=defaults.repeat, metavar="N", help="runs of each query on Klamm (%(default)s)")
    parser.add_argument("--shrink-seconds", type=float, default=defaults.shrink_seconds, metavar="S", help="for each fault (%(default)s)")
    parser.add_argument("--no-shrink", action="store_const", const=0, dest="shrink_seconds", help="print the statements as generated")
    parser.add_argument("--show-skipped", action="store_true", help="also print PostgreSQL's errors")
    parser.add_argument("--print-setup", type=int, metavar="SEED", help="print the seed's tables and rows for Klamm, and exit")
    parser.add_argument("--for-postgres", action="store_true", help="with --print-setup: print them for PostgreSQL")
    arguments = parser.parse_args()
    if arguments.repeat < 1:
        parser.error("--repeat must be at least 1")
    if arguments.print_setup is not None:
        schema = random_schema(arguments.print_setup)
        print(*(f"{sql};" for sql in (schema.postgres_setup if arguments.for_postgres else schema.klamm_setup)), sep="\n")
        return 0

    kinds = tuple(dict.fromkeys(kind for listed in arguments.kinds for kind in listed))
    report = Report()
    is_complete = False
    # An interrupted search still stops its servers and prints its summary.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with contextlib.suppress(KeyboardInterrupt):
        search(arguments.seeds, Options(arguments.statements, kinds, arguments.repeat, arguments.shrink_seconds), report)
        is_complete = True
    report.print_summary(arguments.show_skipped)
    return 1 if report.counts[Outcome.DIFFERENT] or report.counts[Outcome.INTERNAL] else 0 if is_complete else 130


sys.exit(main())
