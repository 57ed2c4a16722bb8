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
import fixtures
import replication
import workload
from cluster import BACKENDS, Backend, Cluster, level_of
from fixtures import Fixture
from processes import claim_port
from report import report
from servers import TEMPORARY_PREFIX
from workload import BadTiming

from clients import topics, unstable

# Brokers store their addresses, and a later start calls them. Nothing else uses this loopback address or these ports.
HOST, PORTS = "127.75.0.1", range(30000, 31000)
# Mirrors store their source's address, and the tests start the source there.
SOURCE_HOST = "127.75.0.2"
ATTEMPTS = 3
# Remote stores and Raft seal a journal of this age.
SEALED_AFTER_S = 60


def check_store(cluster: Cluster, files: dict[str, bytes], shards: int) -> None:
    """A fixture that lacks snapshots or segments would pass its test, and prove little."""
    everything = b"\n".join(name.encode() + b"\n" + content for name, content in files.items())
    if len(found := set(re.findall(rb"shard-(\d+)/snapshots/[0-9a-f]", everything))) < shards:
        raise RuntimeError(f"{shards} shards should have a snapshot, and only these have one: {sorted(found)}")
    if not all(f"disks/{index + 1}/replicas/log/head" in files for index in range(cluster.backend.replicas)):
        raise RuntimeError("a Raft log was never trimmed to its snapshots")
    if cluster.server and not any(name.startswith("server/") and b"/segments/" in name.encode() + data for name, data in files.items()):
        raise RuntimeError("the remote store has no segment")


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
    if (cluster.server or cluster.backend.replicas) and time.monotonic() - restarted > SEALED_AFTER_S:
        raise BadTiming("the journals' tails may have been sealed for their age")
    files = cluster.dump()
    check_store(cluster, files, shards)
    if cluster.level >= 2:
        cluster.source.kill()
        files |= fixtures.prefixed("source/", cluster.source.dump())
    return Fixture(files, found, time.time() + workload.TRANSACTION_TIMEOUT_S if cluster.level >= 1 else 0)


def record_backups(cluster: Cluster) -> Fixture:
    """A backup after each round; the second shares parts with the first. The report is of the cluster that the release restores."""
    workload.write_snapshots(cluster)
    cluster.start()
    backups.create(cluster)
    workload.write_tail(cluster)
    backups.create(cluster)
    cluster.kill()
    files = cluster.dump()
    shutil.rmtree(cluster.folder / "disks")
    cluster.start()
    backups.restore(cluster)
    found = report(cluster, cluster.level) | {"backups": backups.verify(cluster)}
    del found["cluster id"]
    return Fixture(files, found, 0)


def record(binary: Path, backend: Backend, level: int) -> Fixture:
    with ExitStack() as stack:
        cluster = Cluster(stack, binary, backend, level, HOST, PORTS)
        try:
            if level >= 2:
                cluster.source.sasl = [f"{SOURCE_HOST}:{claim_port(stack, SOURCE_HOST, PORTS)}"]
                cluster.source.start()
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
