"""Finds the functions that most requests run, and writes them to crates/klamm/hot-functions.ld.

It builds the release binary, and runs one and three brokers under Valgrind's Callgrind. It needs x86-64 Linux, valgrind and a JDK."""

import argparse
import shutil
import sys
from collections import Counter
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from brokers import subjects, tools
from brokers.cluster import Cluster, launch
from brokers.errors import BenchError
from brokers.processes import Command, run

from . import linker_script, steady
from .cli import start_loads
from .rounds import Round
from .rows import IDEMPOTENT, Workload, single_records
from .scenarios import Context, no_profile
from .topic import Kept, Loads

SCRIPT = tools.ROOT / "crates/klamm/hot-functions.ld"
MAP = tools.TARGET / "release/klamm.map"
CALLGRIND = ["valgrind", "--tool=callgrind", "--dump-instr=yes", "--compress-pos=no", "--compress-strings=no"]
# Under Callgrind, records would share requests at a higher rate.
RECORDS_PER_S = 40
RECORDS = 120
# An instruction is hot if it ran for at least half of the records.
HOT_COUNT_MIN = RECORDS // 2


def build() -> None:
    tools.cargo("rustc", "--bin", "klamm", "--", "-C", "strip=debuginfo", "-C", f"link-arg=-Wl,-Map={MAP}")


def workloads(brokers: int) -> list[Workload]:
    small = replace(single_records(brokers, 24, RECORDS_PER_S), readers=1)
    return [small, replace(small, client="java"), replace(small, record_bytes=16_000, producer=(*small.producer, *IDEMPOTENT))]


def send_to_callgrind(cluster: Cluster, command: str) -> None:
    for pid in cluster.pids():
        run(["vgdb", f"--pid={pid}", command])


def profile(cluster: Cluster, loads: Loads, workload: Workload) -> Counter[int]:
    """Returns how often the brokers ran each instruction."""
    context = Context(cluster, loads, workload, (), Round(), no_profile, Kept())
    with context.topic() as topic, context.kept.clients:
        load = steady.start_clients(context, topic.job)
        send_to_callgrind(cluster, "zero")
        steady.send(load, RECORDS, RECORDS_PER_S, round_robin=True)
        send_to_callgrind(cluster, "dump")
    counts: Counter[int] = Counter()
    for dump in loads.folder.glob("callgrind.*.*"):
        counts += linker_script.parse_profile(dump.read_text().splitlines(), str(tools.RELEASE))
        dump.unlink()
    return counts


def hot_addresses(loads: Loads, brokers: int) -> set[int]:
    plain = subjects.klamm("klamm", tools.RELEASE, [])

    def command(node: subjects.Node, nodes: list[subjects.Node], endpoint: str) -> Command:
        return [*CALLGRIND, f"--callgrind-out-file={loads.folder}/callgrind.%p", *plain.command(node, nodes, endpoint)]

    with launch(replace(plain, command=command), brokers, None, loads.folder / "cluster") as cluster:
        cluster.wait_for_listeners()
        profiles = [profile(cluster, loads, workload) for workload in workloads(brokers)]
    return {address for counts in profiles for address, count in counts.items() if count >= HOT_COUNT_MIN}


def generate(script: Path) -> None:
    functions, hot = linker_script.parse_map(MAP.read_text().splitlines()), {}
    with ExitStack() as stack:
        loads, _ = start_loads(argparse.Namespace(folder=None, no_build=False, kafka_version=subjects.KAFKA_VERSION), True, stack)
        for title, brokers in (("One broker", 1), ("Three brokers", 3)):
            addresses = hot_addresses(loads, brokers)
            if not functions or not (found := linker_script.functions_at(functions, addresses)):
                raise BenchError(f"the profiles have no function of {MAP}")
            hot[title] = found
            pages = {address // linker_script.PAGE_BYTES for address in addresses}
            print(f"{title}: {len(found)} hot functions, on {len(pages)} pages of the current build")
    script.write_text(linker_script.render(functions, hot))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--output", type=Path, default=SCRIPT, metavar="FILE", help="write the script to another file")
    arguments = parser.parse_args()
    try:
        if not shutil.which("valgrind"):
            raise BenchError("valgrind is not on the PATH")
        build()
        generate(arguments.output)
    except (BenchError, OSError) as error:
        print(f"bench/run hot-functions: {error}", file=sys.stderr)
        return 2
    return 0
