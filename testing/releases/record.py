"""Writes the fixtures of a release with its binary, and lists the release. `add` runs it."""

import argparse
import re
import shutil
import socket
import sys
import time
from contextlib import ExitStack
from pathlib import Path

import backups
import bundles
import caps
import fixtures
import iceberg_tables
import journal_store
import owners
import parts
import replica_directories
import replication
import retry_backoff
import workload
from cluster import BACKENDS, Backend, Cluster, level_of
from confluent_kafka import OFFSET_END
from fixtures import Fixture
from klamm_harness import PASSWORD, claim_address
from klamm_harness.processes import TEMPORARY_PREFIX
from report import report
from workload import BadTiming

from clients import delete_records, topics, unstable

# Brokers store their addresses, and a later start calls them. Nothing else uses this loopback address or these ports.
HOST, PORTS = "127.75.0.1", range(30000, 31000)
# Mirrors store their source's address, and the tests start the source there.
SOURCE_HOST = "127.75.0.2"
ATTEMPTS = 3
# Remote stores and Raft seal a journal of this age. With a put budget, the age is 480 intervals.
SEALED_AFTER_S = 60
BUNDLES_SEALED_AFTER_S = 480 * bundles.DEFAULT_INTERVAL_MS / 1000
JOURNAL_STORE_SEALED_AFTER_S = 300


def concatenated(files: dict[str, bytes]) -> bytes:
    return b"\n".join(name.encode() + b"\n" + content for name, content in files.items())


def check_store(cluster: Cluster, files: dict[str, bytes], shards: int) -> None:
    """A fixture that lacks snapshots or segments would pass its test, and prove little."""
    everything = concatenated(files)
    if len(found := set(re.findall(rb"shard-(\d+)/snapshots/[0-9a-f]", everything))) < shards:
        raise RuntimeError(f"{shards} shards should have a snapshot, and only these have one: {sorted(found)}")
    if not all(f"disks/{index + 1}/replicas/log/head" in files for index in range(cluster.backend.replicas)):
        raise RuntimeError("a Raft log was never trimmed to its snapshots")
    if cluster.server and not any(name.startswith("server/") and b"/segments/" in name.encode() + data for name, data in files.items()):
        raise RuntimeError("the remote store has no segment")


def unmatched(patterns: dict[str, str], files: dict[str, bytes]) -> list[str]:
    everything = concatenated(files)
    return [what for what, pattern in patterns.items() if not re.search(pattern.encode(), everything, re.DOTALL)]


def check_level_3(cluster: Cluster, files: dict[str, bytes]) -> None:
    """Searches the stored bytes for the state of level 3, since a report could come from a broker's memory."""
    patterns = {}
    for name in workload.ROUNDS:
        patterns[f"the members of the role writers-{name}"] = rf"writers-{name}[^,]{{1,40}}Group:finance"
        patterns[f"the members of the streams group counts-{name}"] = rf"counts-{name}.{{1,1000}}process-second"
        if cluster.backend.has_audit_topic:
            patterns[f"the audit event of the round {name}"] = rf'"[^"\0]*audited-{name}[^"\0]*"[,}}]'
    if cluster.backend.has_iceberg:
        patterns |= {f"the Iceberg table lake-{mode}": rf"lake-{mode}-[^/]+/data/[^/]+\.parquet\nPAR1" for mode in iceberg_tables.MODES}
    if missing := unmatched(patterns, files):
        raise RuntimeError(f"the store lacks {', '.join(missing)}")
    if cluster.backend.has_bundles and (missing := bundles.missing(cluster, files)):
        raise BadTiming(f"the store lacks {', '.join(missing)}")


def check_level_4(cluster: Cluster, files: dict[str, bytes]) -> None:
    # The key of a page is 17 bytes of 0xff, a producer id and a partition (partition/src/snapshot.rs).
    patterns = {"a page of producers": r"\0\0\0\x2d\xff{17}", "the cluster's label": "cluster-label"}
    if cluster.backend.replicas:
        patterns["the table of the placement"] = r"placement/\d{20}"
    for name in workload.ROUNDS:
        patterns |= caps.patterns(name) | retry_backoff.patterns(name) | owners.patterns(cluster, name)
    missing = unmatched(patterns, files)
    if cluster.backend.has_second_directories and not replica_directories.is_stored(cluster, files):
        missing.append("replicas in both directories of each broker")
    if missing:
        raise RuntimeError(f"the store lacks {', '.join(missing)}")
    if not parts.is_stored(files):
        raise BadTiming("no segment has a part for each lifetime")
    if cluster.journal and (missing := journal_store.missing(files)):
        raise BadTiming(f"the store lacks {', '.join(missing)}")


def sealed_after_s(cluster: Cluster) -> float:
    if cluster.journal:
        return JOURNAL_STORE_SEALED_AFTER_S
    return BUNDLES_SEALED_AFTER_S if cluster.level >= 3 and cluster.backend.has_bundles else SEALED_AFTER_S


def check_privacy(files: dict[str, bytes]) -> None:
    # A host name of a few letters would be found by chance.
    for private in [TEMPORARY_PREFIX, *(name for name in [socket.gethostname()] if len(name) > 7)]:
        if names := [name for name, content in files.items() if private.encode() in name.encode() + content]:
            raise RuntimeError(f"{names} have {private!r}, which belongs to this machine")


def record_store(cluster: Cluster) -> Fixture:
    workload.write_snapshots(cluster)
    restarted = time.monotonic()
    cluster.start()
    workload.write_tail(cluster)
    found = report(cluster, cluster.level)
    pending = {f"pending-{name}" for name in workload.ROUNDS}
    if cluster.level >= 1 and unstable(cluster, pending) != pending:
        raise BadTiming("a transaction timed out before the fixture was complete")
    homed_shards = len(replication.FACTORS) if cluster.backend.replicas == 5 else 0
    shards = 1 + len(workload.padding_groups(cluster)) + topics(cluster)["padding"] + homed_shards
    cluster.kill()
    if (cluster.server or cluster.backend.replicas) and time.monotonic() - restarted > sealed_after_s(cluster):
        raise BadTiming("the journals' tails may have been sealed for their age")
    files = cluster.dump()
    check_store(cluster, files, shards)
    if cluster.level >= 3:
        check_level_3(cluster, files)
    if cluster.level >= 4:
        check_level_4(cluster, files)
    if cluster.level >= 2:
        cluster.source.kill()
        files |= fixtures.prefixed("source/", cluster.source.dump())
    return Fixture(files, found, time.time() + workload.TRANSACTION_TIMEOUT_S if cluster.level >= 1 else 0)


def record_backups(cluster: Cluster) -> Fixture:
    """A backup after each round; the second shares parts with the first. The report is of the cluster that the release restores."""
    workload.write_snapshots(cluster)
    cluster.start()
    if cluster.backend.is_encrypted:
        # Encrypted padding would not compress.
        for partition in range(topics(cluster)["padding"]):
            delete_records(cluster, "padding", partition, OFFSET_END)
    backups.create(cluster)
    workload.write_tail(cluster)
    backups.create(cluster)
    cluster.kill()
    files = cluster.dump()
    if cluster.backend.is_encrypted:
        backups.check_encrypted(files)
    shutil.rmtree(cluster.folder / "disks")
    cluster.start()
    backups.restore(cluster)
    found = report(cluster, cluster.level) | {"backups": backups.verify(cluster)}
    del found["cluster id"]
    return Fixture(files, found, 0)


def record_caps_backup(cluster: Cluster) -> Fixture:
    """The report is of the cluster that was backed up."""
    cluster.start()
    cluster.klamm("user", "set", "analyst", "--password", PASSWORD)
    for name in workload.ROUNDS:
        caps.write(cluster, name)
    backups.create(cluster)
    files = cluster.dump()
    if missing := [what for name in workload.ROUNDS for what in unmatched(caps.patterns(name), files)]:
        raise RuntimeError(f"the backup lacks {', '.join(missing)}")
    return Fixture(files, caps.report(cluster), 0)


def record(binary: Path, backend: Backend, level: int) -> Fixture:
    with ExitStack() as stack:
        cluster = Cluster(stack, binary, backend, level, HOST, PORTS)
        try:
            if level >= 2:
                cluster.source.sasl = [claim_address(stack, SOURCE_HOST, PORTS)]
                cluster.source.start()
            if backend.has_only_caps:
                fixture = record_caps_backup(cluster)
            else:
                fixture = record_backups(cluster) if backend.is_backup else record_store(cluster)
            check_privacy(fixture.files)
        except Exception:
            for name, log in cluster.logs().items():
                print(f"--- the end of {name}\n{log[-3000:]}", file=sys.stderr)
            raise
    return fixture


def record_with_retries(binary: Path, backend: Backend, level: int) -> Fixture:
    for _ in range(ATTEMPTS - 1):
        try:
            return record(binary, backend, level)
        except BadTiming as error:
            print(f"{error}; trying again, which works best on an idle machine", file=sys.stderr)
    return record(binary, backend, level)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit", help="seven digits")
    parser.add_argument("binary", type=Path)
    parser.add_argument("backends", nargs="*", help=f"by default all that the release has: {' '.join(BACKENDS)}")
    arguments = parser.parse_args()
    commit, releases, level = arguments.commit, fixtures.releases(), level_of(arguments.commit)
    backends = releases.get(commit) or [name for name, backend in BACKENDS.items() if backend.level <= level]
    if unknown := set(arguments.backends) - set(backends):
        parser.error(f"{commit} has no backend {', '.join(unknown)}; it has {', '.join(backends)}")
    fixtures.path(commit, "").parent.mkdir(parents=True, exist_ok=True)
    if commit not in releases:
        with fixtures.LIST.open("a") as file:
            print(commit, *backends, file=file)
    for backend in arguments.backends or backends:
        path = fixtures.path(commit, backend)
        if path.exists():
            print(f"{commit} {backend}: kept; delete the file to write it again")
            continue
        size = path.write_bytes(record_with_retries(arguments.binary, BACKENDS[backend], level).pack())
        print(f"{commit} {backend}: {size} bytes", flush=True)


if __name__ == "__main__":
    main()
