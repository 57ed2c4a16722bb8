"""Measures requests, traffic between zones, latency and CPU time of three brokers over an S3 server with S3's latency.

  bench/run object-cost budget --binary target/release/klamm --set klamm.put.interval.ms=500 --owners 1
  bench/run object-cost zones --binary target/release/klamm --clients franz-go
  bench/run object-cost bulk --binary target/release/klamm
  bench/run object-cost transactions --binary target/release/klamm --journal postgres://postgres@127.0.0.1/postgres

bench/README.md has the method. The exit status is 1 if a run failed, and 2 if none could start."""

import argparse
import signal
import sys
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from brokers import tools, usage
from brokers.errors import BenchError
from brokers.processes import Command
from comparison.cli import comma_list, positive
from comparison.experiment import Figures, Table

from . import loads, scenarios
from .cluster import Cluster
from .network import ZONES
from .scenarios import CPU, DOLLARS, P50, P99, PRODUCED


@dataclass(frozen=True)
class Scenario:
    run: Callable[[Cluster, Command, str], Figures]
    about: str
    variants: list[str]
    defaults: dict[str, float | str]


SCENARIOS = {
    "budget": Scenario(scenarios.budget, "a light load with committing groups", ["default"], {"rate": 0.1, "producers": 5, "seconds": 30}),
    "zones": Scenario(scenarios.zones, "a network namespace for each zone; needs root", ["direct", "zoned"], {"rate": 10, "warm_up": 10}),
    "bulk": Scenario(scenarios.bulk, "unthrottled producers", ["default", "1MB"], {"rate": 0, "warm_up": 6, "record_bytes": 1000}),
    "transactions": Scenario(
        scenarios.transactions, "one transaction after another", ["default"], {"rate": 0, "partitions": 1, "clients": "java,librdkafka"}
    ),
}


def count(text: str) -> int:
    positive(text)
    return int(text)


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    commands = parser.add_subparsers(dest="scenario", required=True)
    for name, scenario in SCENARIOS.items():
        command = commands.add_parser(name, help=scenario.about, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
        add = command.add_argument
        add("--binary", type=Path, default=tools.RELEASE, metavar="PATH", help="the broker, which is not built")
        add("-c", "--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of the brokers; may be repeated")
        add("--clients", type=comma_list, default=",".join(loads.CLIENTS), metavar="NAME,…", help="the clients to run")
        add("--variants", type=comma_list, default=",".join(scenario.variants), metavar="NAME,…", help="the runs of each client")
        add("--seconds", type=positive, default=10, metavar="S", help="the length of the measured window")
        add("--warm-up", type=positive, default=15, metavar="S", help="the time under load before the window")
        add("--partitions", type=count, default=12, metavar="N", help="the topic's partitions")
        add("--owners", type=count, default=len(ZONES), metavar="N", help="the leaders to wait for: 1 if the shards are consolidated")
        add("--producers", type=count, default=3, metavar="N", help="producers in all")
        add("--record-bytes", type=count, default=500, metavar="N", help="the size of a value")
        if name != "zones":
            add("--journal", metavar="URL", help="a PostgreSQL or Redis for store.journal; each run leaves a schema or a prefix there")
        if name in ("budget", "zones"):
            add("--rate", type=positive, metavar="MB/S", help="the rate of all producers together")
            add("--idle", type=positive, metavar="S", help="close the clients afterwards, and count requests for this long")
        if name == "budget":
            add("--groups", type=count, default=10, metavar="N", help="consumer groups, with one member each")
        if name == "zones":
            add("--batch-bytes", type=count, default=0, metavar="N", help="the producers' batch size, instead of their default")
        add("--jitter", action="store_true", help="log-normal store latencies, with a p99 of 3.3 times the median")
        add("--store-gigabytes", type=positive, default=6, metavar="N", help="the store's capacity, in memory")
        add("--timeout", type=positive, default=60, metavar="S", help="the limit of each wait for brokers or clients")
        add("--json", type=Path, metavar="FILE", help="write the figures")
        add("--logs", type=Path, metavar="DIR", help="keep the logs of brokers and clients")
        command.set_defaults(journal=None, **scenario.defaults)
    options = parser.parse_args()
    for chosen, known in ((options.clients, loads.CLIENTS), (options.variants, SCENARIOS[options.scenario].variants)):
        if unknown := set(chosen) - set(known):
            parser.error(f"{min(unknown)!r} is not one of {', '.join(known)}")
    if options.scenario == "transactions" and "franz-go" in options.clients:
        parser.error("the load by franz-go has no transactions")
    if options.scenario == "zones" and options.partitions < len(ZONES):
        parser.error(f"--partitions must be at least {len(ZONES)}, so that each consumer has one")
    return options


def run(options: argparse.Namespace, client: str, program: Command, variant: str, table: Table) -> None:
    print(f"running {client}: {variant}", file=sys.stderr)
    try:
        with ExitStack() as stack, ExitStack() as before_shutdown:
            cluster = Cluster(options, stack, namespaces=options.scenario == "zones")
            if options.logs:
                before_shutdown.callback(cluster.save_logs, options.logs / f"{options.scenario}-{client}-{variant}")
            cluster.start()
            figures = SCENARIOS[options.scenario].run(cluster, program, variant)
    except (BenchError, OSError) as error:
        table.failed = True
        table.notes.append(f"! {client}: {variant} failed: {error}")
        print(table.notes[-1], file=sys.stderr)
        return
    runs = table.runs.setdefault(client, {})
    runs[variant] = figures
    if (figures[PRODUCED] or 0) < 0.9 * options.rate:
        table.notes.append(f"{client}: {variant} stayed below 90 % of the rate, so its latency includes a growing backlog")
    if {"direct", "zoned"} <= runs.keys():
        for name in (P50, P99, CPU, DOLLARS):
            zoned, direct = runs["zoned"][name], runs["direct"][name]
            runs["zoned"][f"zoned / direct: {name}"] = zoned / direct if zoned and direct else None


def main() -> int:
    options = parse()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    table = Table(f"`bench/run object-cost {' '.join(sys.argv[1:])}` on {usage.machine()}. One run for each column.")
    try:
        options.binary = tools.executable(options.binary)
        # A build may download, which is impossible after the first network namespace is entered.
        programs = {client: loads.build(client) for client in options.clients}
        for client, program in programs.items():
            for variant in options.variants:
                run(options, client, program, variant, table)
    except (BenchError, OSError) as error:
        print(f"{sys.argv[0]}: {error}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        return 130
    finally:
        if table.runs:
            print(table.markdown(), end="")
            if options.json:
                options.json.write_text(table.as_json())
    return int(table.failed)
