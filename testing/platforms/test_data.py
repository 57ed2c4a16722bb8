"""Brokers write the workload of testing/releases and are killed. Each data directory then opens whole on the other architecture."""

from contextlib import ExitStack
from pathlib import Path

import pytest
import test_stored as stored
import workload
from cluster import NEWEST_LEVEL, Backend, Cluster
from emulation import NATIVE, mixed
from processes import PORTS
from report import report


def emulated_brokers(cluster):
    running = enumerate(cluster.processes[-len(cluster.plain) :], start=1)
    return {broker for broker, process in running if "qemu" in Path(f"/proc/{process.pid}/comm").read_text()}


@pytest.mark.parametrize(
    ("replicas", "arm64_writers", "arm64_readers"),
    [(0, set(), {1}), (0, {1}, set()), (3, {1}, {2, 3})],
    ids=["x86-to-arm64", "arm64-to-x86", "mixed-cluster"],
)
def test_data_opens_on_the_other_architecture(tmp_path, replicas, arm64_writers, arm64_readers):
    with ExitStack() as stack:
        cluster = Cluster(stack, mixed(tmp_path, arm64_writers), Backend(replicas=replicas), NEWEST_LEVEL, "127.0.0.1", PORTS)
        stack.callback(lambda: print(*(f"--- the end of {name}\n{log[-3000:]}" for name, log in cluster.logs().items())))
        cluster.source.binary = NATIVE
        cluster.source.start()
        workload.write_snapshots(cluster)
        cluster.start()
        assert emulated_brokers(cluster) == arm64_writers
        workload.write_round(cluster, "tail")
        written = report(cluster, cluster.level)
        cluster.kill()

        mixed(tmp_path, arm64_readers)
        cluster.start()
        assert emulated_brokers(cluster) == arm64_readers
        assert report(cluster, cluster.level) == written
        stored.append(cluster, [f"events-{name}" for name in workload.ROUNDS])
        stored.check_logins_and_acls(cluster)
        for name in workload.ROUNDS:
            stored.resume_group(cluster, name)
        assert not [name for name, log in cluster.logs().items() if "panicked" in log]
