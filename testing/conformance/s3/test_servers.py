"""Each S3 server is either refused at every start, or passes the backend's tests and the faults. The default suite covers MinIO."""

import json
import os
import re
import subprocess
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

import pytest
from klamm_harness import BUILT, CACHE, KLAMM, claim_port, spawn, wait_for
from measure import race
from s3_client import REGION, Client
from s3_servers import STOPPED_MESSAGE, running

HERE = Path(__file__).resolve().parent
FAULTS = Path(os.environ.get("KLAMM_FAULTS_BIN") or BUILT / "faults")
ACCEPTED = ["seaweedfs-4.18"]
REFUSED = ["seaweedfs-4.09", "garage-2.2.0"]
STARTS = 100
# With --zones, clusters and pipelines run over S3 only. Half of the restarts do.
FAULT_ROWS = ["--zones --clusters=4", "--zones --pipelines=3", "--restarts=4", "--object-errors=2"]
# SeaweedFS 4.18 rejects about one racing put a second, so the last of this scenario's 16 can exceed the client's deadline.
SLOW_RACE = r"^1 of \d+ scenarios failed\nbasics::put_if_absent_has_one_winner: the response was lost: put: no response in time$"


def start_broker(client: Client, prefix: str, folder: Path) -> str:
    """Returns the last line of a broker that fails to start, or "started"."""
    url, log = f"s3://klamm/{prefix}?region={REGION}&endpoint=http://127.0.0.1:{client.port}", folder / f"{prefix}.log"
    with ExitStack() as stack:
        command = [str(KLAMM), "serve", "--store", url, "--listen", f"127.0.0.1:{claim_port(stack)}"]
        broker = spawn(stack, command, log, AWS_ACCESS_KEY_ID=client.key, AWS_SECRET_ACCESS_KEY=client.secret)
        wait_for("the broker starts or exits", lambda: broker.poll() is not None or "Klamm is ready" in log.read_text())
        return log.read_text().splitlines()[-1].replace(f"/{prefix}", "") if broker.returncode else "started"


@pytest.mark.parametrize("server", REFUSED)
def test_every_start_is_refused(server: str, tmp_path: Path) -> None:
    with running(server) as client:
        outcomes = Counter(start_broker(client, f"start-{number}", tmp_path) for number in range(STARTS))
        print(outcomes)
        assert all("conditional puts" in outcome for outcome in outcomes)
        listing = client.request("GET", "/klamm", query={"list-type": "2"})
        assert (listing.status, listing.values("Key")) == (200, [])


def built_backend_tests() -> str:
    binaries = json.loads((CACHE / "tests/programs.binaries.json").read_text())["rust-binaries"]
    return str(binaries["klamm-store-object::object"]["binary-path"])


def run_on(server: str, *command: str | Path) -> str:
    """Runs Rust tests with `server` in place of MinIO, and returns their output."""
    environment = os.environ | {"KLAMM_TEST_S3": server, "KLAMM_TEST_S3_LAUNCHER": str(HERE / "s3_servers.py")}
    environment.pop("KLAMM_NOT_RUN", None)  # A server that does not start is then reported in the output.
    done = subprocess.run(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    print(done.stdout)
    assert STOPPED_MESSAGE in done.stdout
    return done.stdout


@pytest.mark.parametrize("server", ACCEPTED)
def test_backend(server: str) -> None:
    tests = os.environ.get("KLAMM_OBJECT_TESTS_BIN") or built_backend_tests()
    output = run_on(server, tests, "s3::", "--include-ignored", "--test-threads=2")
    assert "contract::journal" in output and "not run:" not in output
    if "; 1 failed;" in output and re.search(SLOW_RACE, output, re.MULTILINE):
        pytest.xfail("only the race of 16 puts timed out; test_race_has_one_winner repeats it with a longer deadline")
    assert "test result: ok." in output


@pytest.mark.parametrize("server", ACCEPTED)
def test_race_has_one_winner(server: str) -> None:
    with running(server) as client:
        for path in ("/klamm/first", "/klamm/second"):
            statuses = race(client, 16, 1, path)
            assert Counter(statuses) == {200: 1, 412: 15}
            assert client.request("GET", path).body == chr(statuses.index(200))


@pytest.mark.parametrize("row", FAULT_ROWS)
@pytest.mark.parametrize("server", ACCEPTED)
def test_faults(server: str, row: str) -> None:
    assert "1 passed, 0 failed, 0 skipped" in run_on(server, FAULTS, "--binary", KLAMM, *row.split())
