"""Brokers write the workload of testing/releases and are killed. Each data directory then opens whole on the other architecture."""

from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import test_stored as stored
import workload
from cluster import NEWEST_LEVEL, Backend, Cluster
from emulation import NATIVE, mixed
from klamm_harness import PORTS
from report import report

from clients import create_topic, new_producer, send, values


def emulated_brokers(cluster):
    running = enumerate(cluster.processes, start=1)
    return {broker for broker, process in running if "qemu" in Path(f"/proc/{process.pid}/comm").read_text()}


@contextmanager
def new_cluster(binary, replicas=0):
    with ExitStack() as stack:
        cluster = Cluster(stack, binary, Backend(replicas=replicas), NEWEST_LEVEL, "127.0.0.1", PORTS)
        stack.callback(cluster.check_logs)
        yield cluster


@pytest.mark.parametrize(("arm64_writers", "arm64_readers"), [(set(), {1}), ({1}, set())], ids=["x86-to-arm64", "arm64-to-x86"])
def test_data_opens_on_the_other_architecture(tmp_path, arm64_writers, arm64_readers):
    with new_cluster(mixed(tmp_path, arm64_writers)) as cluster:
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


@pytest.mark.mixed
def test_mixed_cluster_keeps_its_records(tmp_path):
    """The workload is small, because an emulated broker under load misses the cluster's timeouts."""
    with new_cluster(mixed(tmp_path, {3}), replicas=3) as cluster:
        cluster.start()
        assert emulated_brokers(cluster) == {3}
        create_topic(cluster, "orders")
        send(new_producer(cluster), "orders", [{"value": "three brokers"}])
        # Each majority now needs both architectures.
        cluster.processes[0].kill()
        send(new_producer(cluster), "orders", [{"value": "two brokers"}])
        cluster.kill()

        mixed(tmp_path, {2})
        cluster.start()
        assert emulated_brokers(cluster) == {2}
        assert values(cluster, "orders") == [b"three brokers", b"two brokers"]
