"""What the Python benchmarks share: `subjects` has each broker's command, `cluster` starts it, `waiting` polls, and `usage` measures.

Ports, the start of a process and the polling loop come from `klamm_harness`, which this package puts on the path."""

import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "testing/harness"))
