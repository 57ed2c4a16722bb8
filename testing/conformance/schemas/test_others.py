"""franz-go's `sr` and kafkajs's registry client. Each program checks itself, and prints what it did."""

import json
import os
import pathlib
import subprocess

from klamm_harness import CACHE

HERE = pathlib.Path(__file__).parent


def run(*command, **variables):
    done = subprocess.run(command, env=os.environ | variables, text=True, capture_output=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.split()


def test_franz_go(broker):
    assert run(CACHE / "schemas/sr", broker.url) == ["versions", "references", "compatibility", "deletion", "import"]


def test_kafkajs(broker):
    modules = str(CACHE / "schemas/node/node_modules")
    assert run("node", HERE / "node/client.cjs", broker.address, broker.url, NODE_PATH=modules) == ["AVRO", "JSON", "PROTOBUF"]
    # This client leaves the message's indexes out of Protobuf records, so only it can read them.
    for kind in ["AVRO", "JSON"]:
        assert json.loads(broker.klamm("consume", f"node-{kind}", "-e", "--decode")) == {"item": "pen", "count": 2}
