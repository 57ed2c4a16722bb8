"""Writes the fixtures of a release with its binary, and lists the release. `add` runs it."""

import argparse
import re
import socket
import sys
import time
from contextlib import ExitStack
from pathlib import Path

import fixtures
import workload
from cluster import BACKENDS, FIRST_RELEASE, Cluster
from fixtures import Fixture
from report import report

from clients import unstable

# Brokers store their addresses, and a later start calls them. Nothing else uses this loopback address or these ports.
HOST, PORTS = "127.75.0.1", range(30000, 31000)
# Remote stores and Raft seal a journal of this age.
SEALED_AFTER_S = 60


def check(cluster: Cluster, files: dict[str, bytes]) -> None:
    """A fixture that lacks snapshots or segments would pass its test, and prove little."""
    everything = b"\n".join(name.encode() + b"\n" + content for name, content in files.items())
    shards = 1 + len(workload.padding_groups(cluster)) + len(cluster.plain)
    if len(found := set(re.findall(rb"shard-(\d+)/snapshots/[0-9a-f]", everything))) < shards:
        raise RuntimeError(f"{shards} shards should have a snapshot, and only these have one: {sorted(found)}")
    if not all(f"disks/{index + 1}/replicas/log/head" in files for index in range(cluster.backend.replicas)):
        raise RuntimeError("a Raft log was never trimmed to its snapshots")
    if cluster.server and not any(name.startswith("server/") and b"/segments/" in name.encode() + data for name, data in files.items()):
        raise RuntimeError("the remote store has no segment")
    # A host name of a few letters would be found by chance.
    for private in [cluster.folder.name, *(name for name in [socket.gethostname()] if len(name) > 7)]:
        if private.encode() in everything:
            raise RuntimeError(f"the store has {private!r}, which belongs to this machine")


def record(binary: Path, backend: str, is_first: bool) -> Fixture:
    with ExitStack() as stack:
        cluster = Cluster(stack, binary, BACKENDS[backend], is_first, HOST, PORTS)
        try:
            workload.write_snapshots(cluster)
            restarted = time.monotonic()
            workload.write_tail(cluster)
            found = report(cluster, is_first)
            pending = {f"pending-{name}" for name in workload.ROUNDS}
            if not is_first and unstable(cluster, pending) != pending:
                raise RuntimeError("a transaction timed out before the fixture was complete; try again on an idle machine")
            cluster.kill()
            if (cluster.server or cluster.backend.replicas) and time.monotonic() - restarted > SEALED_AFTER_S:
                raise RuntimeError("the journals' tails may have been sealed for their age; try again on an idle machine")
            files = cluster.dump()
            check(cluster, files)
        except Exception:
            for name, log in cluster.logs().items():
                print(f"--- the end of {name}\n{log[-3000:]}", file=sys.stderr)
            raise
    return Fixture(files, found, 0 if is_first else time.time() + workload.TRANSACTION_TIMEOUT_S)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit", help="seven digits")
    parser.add_argument("binary", type=Path)
    parser.add_argument("backends", nargs="*", help=f"by default all that the release has: {' '.join(BACKENDS)}")
    arguments = parser.parse_args()
    commit, releases = arguments.commit, fixtures.releases()
    backends = releases.get(commit) or (["folder"] if commit == FIRST_RELEASE else list(BACKENDS))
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
        size = path.write_bytes(record(arguments.binary, backend, commit == FIRST_RELEASE).pack())
        print(f"{commit} {backend}: {size} bytes", flush=True)


if __name__ == "__main__":
    main()
