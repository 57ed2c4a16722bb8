"""Writes the references of commands, REST routes and metrics in docs/reference, from the binary in KLAMM_BIN.

The pages describe a binary with the default features.
"""

import argparse
import difflib
import io
import json
import sys
import tempfile
import urllib.request
from contextlib import redirect_stdout
from pathlib import Path

import commands
import metrics
import routes
from klamm_harness import DEADLINE_S, KLAMM, S3, S3_CREDENTIALS, Broker, Launcher, claim_address, poll, run

REFERENCE = Path(__file__).resolve().parents[2] / "docs/reference"
# Records that fill a journal file, for a checkpoint.
FILLER = ("x" * 100_000 + "\n") * 30


class BrokerOnS3(Broker):
    def start(self, wait: bool = True) -> None:
        self.environment = self.environment | S3_CREDENTIALS
        super().start(wait)


def get(broker: Broker, path: str) -> str:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(broker.url + path, timeout=DEADLINE_S) as response:
        return str(response.read().decode())


def exercised_broker(start: Launcher) -> Broker:
    """A metric's labels show only in its series, so this broker gets one of everything that has metrics."""
    configs = [f"store=tiered+{S3(start.stack).url}", "klamm.journal.file.bytes=1MiB", "group.initial.rebalance.delay.ms=0"]
    broker = start(*configs, "cluster.bootstrap.expect=1", f"peer.listen={claim_address(start.stack)}", kind=BrokerOnS3)
    broker.klamm("produce", "orders", lines=FILLER)
    broker.klamm("topic", "create", "orders", "--if-not-exists")  # a response with an error
    broker.klamm("consume", "orders", "--group=billing", "--from-beginning", "--count=1")
    broker.klamm("group", "config", "set", "workers", "share.auto.offset.reset=earliest")
    broker.klamm("consume", "orders", "--share-group=workers", "--count=1")
    broker.klamm("topic", "create", "lake", "-c", "klamm.iceberg.mode=append", "-c", "klamm.iceberg.commit.interval.ms=100")
    broker.klamm("produce", "lake", lines="row\n")
    source = start()
    source.klamm("produce", "imports", lines="copied\n")
    broker.klamm("mirror", "start", "--from", source.address, "--skip=schemas,acls,quotas")
    return broker


def complete_metrics(broker: Broker) -> str:
    """The first scrape in which every metric has a series."""
    exposition = ""

    def missing() -> set[str]:
        nonlocal exposition
        exposition = get(broker, "/metrics")
        return metrics.without_series(exposition)

    poll("every metric has a series; a new one may need a cause in exercised_broker", missing, lambda names: not names, pause_s_max=0.5)
    return exposition


def pages() -> dict[str, str]:
    # The launcher prints the brokers' logs, which matter only after a failure.
    try:
        with redirect_stdout(logs := io.StringIO()), tempfile.TemporaryDirectory() as folder, Launcher(Path(folder)) as start:
            broker = exercised_broker(start)
            exposition, openapi = complete_metrics(broker), json.loads(get(broker, "/api/v1/openapi.json"))
    except Exception:
        print(logs.getvalue())
        raise
    return {
        "commands.md": commands.render(lambda path: run(KLAMM, *path, "--help")),
        "routes.md": routes.render(openapi),
        "metrics.md": metrics.render(exposition),
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="write nothing, and fail if a page is out of date")
    is_check, stale = parser.parse_args().check, []
    for name, text in pages().items():
        path = REFERENCE / name
        current = path.read_text() if path.exists() else ""
        if not is_check:
            path.write_text(text)
        elif current != text:
            stale.append(name)
            sys.stdout.writelines(difflib.unified_diff(current.splitlines(True), text.splitlines(True), name, "generated", n=0))
    if stale:
        print(f"out of date: {', '.join(stale)}. Run testing/manual/run generate")
    return bool(stale)


if __name__ == "__main__":
    sys.exit(main())
