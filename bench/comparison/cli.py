"""Compares Klamm with Apache Kafka on one and on three brokers, under the same loads in one run.

  bench/run compare-brokers                                     the main table
  bench/run compare-brokers --rows production                   keyed records, groups, retention and a backlog together
  bench/run compare-brokers --rows clients,latency              default librdkafka and Java clients
  bench/run compare-brokers --rows everyday                     single records, idle partitions and old data
  bench/run compare-brokers --rows groups                       a queue, and a large consumer group
  bench/run compare-brokers --only klamm --quick --rows produce-16k-x3 --perf profiles
  bench/run compare-brokers --only klamm --binary old=/tmp/klamm --binary new=target/release/klamm
  bench/run compare-brokers --rows 'produce-*-x3' --delay-ms 0,2

bench/README.md has the method. The exit status is 1 if a round failed, and 2 if the run could not start."""

import argparse
import math
import re
import shlex
import shutil
import signal
import sys
import tempfile
from contextlib import ExitStack, closing
from dataclasses import replace
from pathlib import Path

from brokers import subjects, tools, usage
from brokers.errors import BenchError
from brokers.processes import Command, run
from brokers.subjects import KAFKA_VERSION, Subject

from . import PACKAGE, report, throttle
from .loads import Load
from .rounds import AGREEING_ROUNDS
from .rows import Client, Row, Scenario, select, settling, with_delays
from .runner import Runner
from .topic import Loads

KINDS = ("klamm", "kafka", "kafka-flush", "klamm-s3", "nisshi")
QUICK_SECONDS = 2


def comma_list(text: str) -> list[str]:
    return text.split(",")


def positive(text: str) -> float:
    if not 0 < float(text) < math.inf:
        raise argparse.ArgumentTypeError(f"{text} is not a positive number")
    return float(text)


def delays(text: str) -> list[float]:
    return list(dict.fromkeys(0.0 if float(each) == 0 else positive(each) for each in comma_list(text)))


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--rows", type=comma_list, action="extend", metavar="ROW,…", help="rows, globs, groups or all (default: table)")
    add("--list", action="store_true", help="list the rows and their groups")
    add("--only", type=comma_list, action="extend", metavar="NAME,…", help=f"of {', '.join(KINDS)} (default: klamm,kafka)")
    add("--binary", action="append", default=[], metavar="[LABEL=]PATH", help="a Klamm build, instead of building one; may be repeated")
    add("-c", "--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of the Klamm brokers; may be repeated")
    add("--kafka-version", default=KAFKA_VERSION, metavar="VERSION", help="of the broker and the Java client (default: %(default)s)")
    add("--nisshi", type=Path, metavar="PATH", help="adds this nisshi and klamm-s3, both over MinIO, to the rows of one broker")
    add("--delay-ms", type=delays, default=[], metavar="MS,…", help="the round trip that a proxy adds between brokers; 0 is the control")
    add("--quick", action="store_true", help=f"three rounds, of a third of the bytes and {QUICK_SECONDS} s at most; not to be quoted")
    add("--megabytes", type=positive, metavar="N", help="the bound on a round's bytes, instead of each row's own")
    add("--seconds", type=positive, metavar="N", help="the bound on a round's producing time, instead of each row's own")
    add("--members", type=int, metavar="N", help="the members of settle-x1, which has ten partitions for each (default: 200)")
    add("--background-seconds", type=positive, default=0, metavar="N", help="the least wait between writing and reading in cold-x1")
    add("--read-iops", type=int, metavar="N", help="limit the brokers' disk reads per second in cold-x1, with a temporary cgroup")
    add("--cloud-disk", action="store_true", help="limit each broker's disk to 3,000 operations and 125 MB a second, with a cgroup")
    add("--rounds-max", type=int, metavar="N", help="the most rounds of a row (default: 12)")
    add("--warm-seconds", type=positive, default=60, metavar="N", help="after five rounds, a row ends at this time (default: %(default)s)")
    add("--jvm-seconds", type=positive, default=0, metavar="N", help="Kafka first runs each row this long for each of its brokers")
    add("--no-build", action="store_true", help="take the broker in the target folder as it is")
    add("--json", type=Path, metavar="FILE", help="write the figures of every round")
    add("--markdown", type=Path, metavar="FILE", help="write the table")
    add("--perf", type=Path, metavar="DIR", help="profile the Klamm brokers in one more round of each row")
    add("--perf-args", type=shlex.split, default="-F 999 -g", metavar="ARGS", help="for perf record (default: --perf-args='%(default)s')")
    add("--folder", type=Path, metavar="DIR", help="where the brokers' data goes; on a disk, with 8 GB free (default: $TMPDIR)")
    arguments = parser.parse_args()
    arguments.only = arguments.only or ["klamm", "kafka", *(["klamm-s3", "nisshi"] if arguments.nisshi else [])]
    if unknown := set(arguments.only) - set(KINDS):
        parser.error(f"--only takes {', '.join(KINDS)}, not {', '.join(sorted(unknown))}")
    if ("nisshi" in arguments.only) != bool(arguments.nisshi):
        parser.error("--nisshi PATH and nisshi in --only need each other")
    if (arguments.binary or arguments.set or arguments.perf) and not {"klamm", "klamm-s3"} & set(arguments.only):
        parser.error("--binary, --set and --perf need klamm or klamm-s3 in --only")
    if arguments.rounds_max is None:
        arguments.rounds_max = AGREEING_ROUNDS if arguments.quick else 12
    if arguments.rounds_max < 1:
        parser.error("--rounds-max must be at least 1")
    if arguments.members is not None and arguments.members < 1:
        parser.error("--members must be at least 1")
    if arguments.read_iops is not None and arguments.read_iops < 1:
        parser.error("--read-iops must be at least 1")
    return arguments


def chosen_rows(arguments: argparse.Namespace) -> list[Row]:
    def bounded(row: Row) -> Row:
        workload = row.workload
        if workload.scenario is Scenario.SETTLE:
            return replace(row, workload=settling(arguments.members or workload.members))
        megabytes = arguments.megabytes or workload.megabytes / (3 if arguments.quick else 1)
        if workload.scenario is Scenario.COLD:  # no bound on time: all brokers must hold the same data
            workload = replace(workload, megabytes=megabytes, background_seconds=arguments.background_seconds)
            return replace(row, workload=replace(workload, read_iops=arguments.read_iops))
        seconds = arguments.seconds or (QUICK_SECONDS if arguments.quick else workload.seconds)
        return replace(row, workload=replace(workload, megabytes=megabytes, seconds=seconds))

    rows = select(arguments.rows or ["all" if arguments.list else "table"])
    if arguments.delay_ms and all(row.workload.brokers == 1 for row in rows):
        raise BenchError("--delay-ms needs a row of three brokers")
    if (arguments.read_iops or arguments.background_seconds) and all(row.workload.scenario is not Scenario.COLD for row in rows):
        raise BenchError("--read-iops and --background-seconds need the row cold-x1")
    return with_delays([bounded(row) for row in rows], arguments.delay_ms)


def klamm_builds(arguments: argparse.Namespace) -> list[tuple[str, Path]]:
    builds = []
    for text in arguments.binary:
        labelled = re.fullmatch(r"([\w.+-]+)=(.+)", text)
        label, path = (labelled[1], Path(labelled[2])) if labelled else (Path(text).name, Path(text))
        builds.append((label, tools.executable(path)))
    return builds or [("klamm", tools.klamm(build=not arguments.no_build, symbols=bool(arguments.perf)))]


def chosen_subjects(arguments: argparse.Namespace) -> list[Subject]:
    only, version = set(arguments.only), arguments.kafka_version
    builds = klamm_builds(arguments) if only & {"klamm", "klamm-s3"} else []
    found = [subjects.klamm(label, path, arguments.set) for label, path in builds if "klamm" in only]
    for kind in ("kafka", "kafka-flush"):
        if kind in only:
            found.append(subjects.kafka(kind, version, tools.kafka_class_path(version), flush=kind == "kafka-flush"))
    if only & {"klamm-s3", "nisshi"}:
        minio = tools.installed("minio", "minio/minio", update=False)
        found += [subjects.klamm(f"{label}-s3", path, arguments.set, minio) for label, path in builds if "klamm-s3" in only]
        found += [subjects.nisshi(tools.executable(arguments.nisshi), minio)] if "nisshi" in only else []
    if len({subject.label for subject in found}) < len(found):
        raise BenchError("two subjects have the same label; name each build: --binary LABEL=PATH")
    return found


def start_loads(arguments: argparse.Namespace, java: bool, stack: ExitStack) -> tuple[Loads, str]:
    """The loads, in a temporary folder, and their versions."""
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="klamm-compare-", dir=arguments.folder))).resolve()

    def load(name: str, command: Command) -> Load:
        return stack.enter_context(closing(Load(command, folder / f"{name}.log")))

    python = tools.installed("python", "python/bin/python", update=not arguments.no_build)
    librdkafka: Command = [python, "-I", PACKAGE / "librdkafka_load.py"]
    clients: dict[Client, Load] = {"librdkafka": load("librdkafka", librdkafka)}
    steady: dict[Client, Load] = {"librdkafka": load("librdkafka-steady", [python, "-I", PACKAGE / "librdkafka_steady.py"])}
    versions = "librdkafka " + run([python, "-c", "import confluent_kafka; print(confluent_kafka.libversion()[0])"])
    if java:
        class_path = tools.kafka_class_path(arguments.kafka_version)
        run(["javac", "-proc:none", "-cp", class_path, "-d", folder / "classes", *PACKAGE.glob("*.java")])
        java_load = [subjects.QUIET_JAVA, "-cp", f"{class_path}:{folder / 'classes'}", "JavaLoad"]
        clients["java"] = load("java", ["java", *java_load])
        # At low rates the optimising compiler would compete for the cores throughout the first broker's rounds.
        steady["java"] = load("java-steady", ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmn512m", *java_load])
        versions += f", Java client {arguments.kafka_version}"
    return Loads(clients, load("admin", librdkafka), steady, folder), versions


def compare(arguments: argparse.Namespace, rows: list[Row]) -> int:
    if arguments.perf:
        if not shutil.which("perf"):
            raise BenchError("--perf needs perf on the PATH")
        arguments.perf.mkdir(parents=True, exist_ok=True)
    outputs = [(path, render) for path, render in ((arguments.json, report.as_json), (arguments.markdown, report.markdown)) if path]
    for path, _ in outputs:
        path.touch()  # a wrong path fails now, and not after the run
    with throttle.limit_reads([], arguments.folder or Path(tempfile.gettempdir()), arguments.read_iops):
        pass  # and so does a missing permission
    chosen = chosen_subjects(arguments)
    with ExitStack() as stack:
        loads, versions = start_loads(arguments, any(row.workload.client == "java" for row in rows), stack)
        about = f"{usage.machine()}; {versions}. Medians of the last three rounds{', which were short (--quick)' * arguments.quick}."
        if arguments.read_iops:
            about += f" cold-x1 is limited to {arguments.read_iops:,} disk reads per second."
        if arguments.cloud_disk:
            about += " Each broker has the limits of a cloud disk."
        results = report.Results(about, {subject.label: subject.version for subject in chosen}, rows)
        try:
            limits = (arguments.rounds_max, arguments.warm_seconds, arguments.jvm_seconds, arguments.cloud_disk)
            Runner(loads, results, *limits, arguments.perf, arguments.perf_args).run(chosen)
        except KeyboardInterrupt:
            results.about += " The run was interrupted."
            raise
        finally:
            for path, render in outputs:
                path.write_text(render(results))
            print(report.text(results), end="")
    return int(results.failed())


def main() -> int:
    arguments = parse()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        rows = chosen_rows(arguments)
        if not arguments.list:
            return compare(arguments, rows)
        for row in rows:
            print(f"{row.name:30}{row.group:12}{row.about}")
        return 0
    except (BenchError, OSError) as error:
        print(f"bench/run compare-brokers: {error}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        return 130
