"""Measures all figures of the manual in one run, and writes them into README.md and docs/reference/performance.md, with the charts.

  bench/run report                  builds the packages' binary; the measurements then take about 75 minutes, and need 15 GB of disk
  bench/run report --resume         keeps the results of the steps that have finished

Leave the machine idle. The exit status is 1 if a step failed; no page changes then."""

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

from brokers import tools
from brokers.errors import BenchError
from comparison import pgo

from . import figures

PAGES = (tools.ROOT / "README.md", tools.ROOT / "docs/reference/performance.md")
CHARTS = tools.ROOT / "docs/reference/performance"
RESULTS = tools.TARGET / "report"
BLOCK = re.compile(r"(<!-- bench/run report: (?P<name>[\w-]+) -->\n).*?(<!-- end -->)", re.DOTALL)
BROKER_ROWS = "*-none-*,latency-java-1k-*,tail-2000-librdkafka-x1,idle-x3,failover-x3"
# This load has a warm-up of its own. On two cores, the other rows of the highest rate would measure the clients.
PRODUCTION = "compare-brokers --rounds-max 3"
STEPS = {
    # Kafka needs 150 s of this load until its CPU time stops falling.
    "production-x1": f"{PRODUCTION} --rows light-*-x1,peak-plain-x1 --jvm-seconds 150",
    "production-x3": f"{PRODUCTION} --rows light-*-x3 --jvm-seconds 60",
    "brokers": f"compare-brokers --rows {BROKER_ROWS} --jvm-seconds 35 --warm-seconds 40",
    # A new JVM needs over a minute of this load until its CPU time stops falling.
    "single-records": "compare-brokers --rows small-librdkafka-x1 --jvm-seconds 130 --warm-seconds 30",
    "growth": "growth --brokers 1",
    # The window has 480 put intervals, and so the puts of a checkpoint.
    "object-budget": "object-cost budget --clients java --seconds 130",
    "object-transactions": "object-cost transactions --clients java --owners 1",
    "mirror": "mirror --megabytes 2000",
    "fixtures": "fixtures",
}


def measure(step: str, binary: Path) -> None:
    """The step's file appears only if it succeeds."""
    partial, arguments = RESULTS / f"{step}.partial", STEPS[step].split()
    if step != "fixtures":
        arguments.append(f"--binary={binary}" if arguments[0] == "object-cost" else f"--binary=klamm={binary}")
    print(f"=== bench/run {STEPS[step]}", flush=True)
    status = subprocess.call([tools.ROOT / "bench/run", *arguments, f"--json={partial}"], env=os.environ | {"KLAMM_BIN": str(binary)})
    # Kafka may fall behind this load's retention on a small machine. That is a result, and the tables show it.
    is_result = status == 1 and STEPS[step].startswith(PRODUCTION) and figures.has_only_kafka_failed(json.loads(partial.read_text()))
    if status and not is_result:
        raise BenchError(f"the step {step} failed (above); --resume runs it again")
    partial.rename(RESULTS / f"{step}.json")


def fill(text: str, tables: Mapping[str, str]) -> str:
    """Replaces the contents of each marked block."""
    return BLOCK.sub(lambda block: f"{block[1]}\n{tables[block['name']]}\n\n{block[3]}", text)


def publish(results: figures.Results) -> None:
    tables, charts = figures.tables(results), figures.charts(results)
    texts = {page: page.read_text() for page in PAGES}
    if unmatched := tables.keys() ^ {block["name"] for text in texts.values() for block in BLOCK.finditer(text)}:
        raise BenchError(f"the pages' marks and the tables differ in {', '.join(sorted(unmatched))}")
    CHARTS.mkdir(exist_ok=True)
    files = {page: fill(text, tables) for page, text in texts.items()} | {CHARTS / name: svg for name, svg in charts.items()}
    for path, text in files.items():
        path.write_text(text)
        print(f"wrote {path.relative_to(tools.ROOT)}")
    for warning in figures.warnings(results):
        print(f"warning: {warning}", file=sys.stderr)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", type=Path, metavar="PATH", help="the result of `bench/run pgo`, instead of building it")
    parser.add_argument("--resume", action="store_true", help=f"skip the steps whose results are in {RESULTS}")
    arguments = parser.parse_args()
    try:
        binary = tools.executable(arguments.binary) if arguments.binary else pgo.optimised_binary([])
        if RESULTS.exists() and not arguments.resume:
            shutil.rmtree(RESULTS)
        RESULTS.mkdir(parents=True, exist_ok=True)
        for step in STEPS:
            if not (RESULTS / f"{step}.json").exists():
                measure(step, binary)
        publish({step: json.loads((RESULTS / f"{step}.json").read_text()) for step in STEPS})
    except (BenchError, OSError) as error:
        print(f"bench/run report: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    return 0
