"""Copies one topic of an Apache Kafka into a Klamm, with `klamm mirror` and then with `klamm topic copy`.

  bench/run copy                       1 and 10 GB; needs 21 GB of disk
  bench/run copy --gigabytes 0.1

The exit status is 1 if a copy failed or is incomplete, and 2 if the run could not start."""

import argparse
import os
import subprocess
import time
from dataclasses import replace

from brokers import subjects, tools
from brokers.cluster import Cluster, launch
from brokers.errors import BenchError
from brokers.processes import ENVIRONMENT
from brokers.subjects import KAFKA_VERSION

from . import experiment
from .experiment import Figures, Table
from .mirror import FILL_S_MAX, PARTITIONS, RATE, WARM_UP_MEGABYTES_MAX, fill, klamm_copier, measure, write_back
from .rows import Scenario, Workload
from .topic import Loads, Topic


def measure_copy(topic: Topic, target: Cluster, codec: str) -> Figures:
    name, began = str(topic.job["topic"]), time.monotonic()
    command = [target.brokers[0].command[0], "topic", "copy", name, name, "-b", topic.cluster.bootstrap, "--to-bootstrap", target.bootstrap]
    with subprocess.Popen([*command, "-z", codec], env=ENVIRONMENT, stdout=subprocess.DEVNULL) as process:
        _, status, used = os.wait4(process.pid, 0)
    seconds = time.monotonic() - began
    if status:
        raise BenchError("klamm topic copy failed")
    copied = Topic(target, topic.loads, topic.workload)
    copied.job["topic"], copied.acknowledged = name, topic.acknowledged
    copied.read(verify=True)
    return {
        "seconds": seconds,
        RATE: topic.acknowledged["bytes"] / 1e6 / seconds,
        "CPU s: the command": used.ru_utime + used.ru_stime,
        "peak resident MB: the command": used.ru_maxrss * 1024 / 1e6,
    }


def compare(arguments: argparse.Namespace, loads: Loads, table: Table) -> None:
    kafka = subjects.kafka("Kafka", KAFKA_VERSION, tools.kafka_class_path(KAFKA_VERSION), flush=False)
    builds, folder = experiment.builds(arguments), loads.folder / "target"
    for gigabytes in arguments.gigabytes:
        workload = Workload(Scenario.THROUGHPUT, 1, PARTITIONS, gigabytes * 1000, FILL_S_MAX, "java")
        with launch(kafka, 1, None, loads.folder / "source") as source:
            source.wait_for_listeners()
            warm_up = fill(source, loads, replace(workload, megabytes=min(workload.megabytes, WARM_UP_MEGABYTES_MAX)))
            topic = fill(source, loads, workload)
            write_back(source.data)
            for build in builds:
                case, warnings = f"{gigabytes:g} GB, mirror", list[str]()
                with table.attempt(case, build), klamm_copier(build, source, folder) as copier:
                    figures = measure(warm_up, topic, copier, warnings)
                    table.add(case, build, {name: figures[name] for name in ("seconds", RATE)}, warnings)
                for codec in ("lz4", "none"):
                    case = f"{gigabytes:g} GB, copy, {codec}"
                    with table.attempt(case, build), launch(build, 1, None, folder) as target:
                        target.wait_for_listeners()
                        table.add(case, build, measure_copy(topic, target, codec), [])


def main() -> int:
    parser = experiment.new_parser(__doc__)
    parser.add_argument("--gigabytes", type=experiment.sizes, default=[1, 10], metavar="N,…", help="what the topic holds (default: 1,10)")
    arguments = parser.parse_args()
    arguments.kafka_version = KAFKA_VERSION
    return experiment.run(arguments, compare, java=True)
