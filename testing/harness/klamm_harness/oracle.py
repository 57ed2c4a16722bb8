"""Apache Kafka, as the script `testing/conformance/oracle/kafka` runs it."""

import os
import subprocess
from contextlib import ExitStack
from pathlib import Path

ORACLE = Path(__file__).resolve().parents[2] / "conformance/oracle/kafka"


def start_oracle(stack: ExitStack, folder: Path, listeners: str, properties: str, **variables: str) -> str:
    """Returns the address of the plaintext listener. `listeners` are further ones, and `properties` are lines of server.properties."""
    own = {"KLAMM_ORACLE_DIR": str(folder), "KLAMM_ORACLE_LISTENERS": listeners, "KLAMM_ORACLE_PROPERTIES": properties}
    environment = os.environ | own | variables
    stack.callback(subprocess.check_call, [ORACLE, "stop"], env=environment)
    return subprocess.check_output([ORACLE, "start"], env=environment, text=True).strip()
