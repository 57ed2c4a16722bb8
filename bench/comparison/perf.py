"""`perf record` on running processes."""

import os
import select
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from brokers.errors import BenchError

TIMEOUT_S = 60


@contextmanager
def record(pids: Sequence[int], output: Path, arguments: Sequence[str]) -> Iterator[None]:
    """Samples during the block, which begins once perf confirms that it has attached."""
    (control_read, control_write), (ack_read, ack_write) = os.pipe(), os.pipe()
    command = ["perf", "record", *arguments, "-o", str(output), "-p", ",".join(map(str, pids))]
    command += ["--delay=-1", f"--control=fd:{control_read},{ack_write}"]
    with open(control_write, "wb", buffering=0) as control, open(ack_read, "rb", buffering=0) as ack:
        control.write(b"enable\n")
        try:
            perf = subprocess.Popen(command, pass_fds=(control_read, ack_write), stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)
        finally:
            os.close(control_read)
            os.close(ack_write)
        try:
            attached = bool(select.select([ack], [], [], TIMEOUT_S)[0] and ack.read(16))
            if attached:
                yield
        finally:
            perf.send_signal(signal.SIGINT)
            errors = perf.communicate()[1].decode(errors="replace")
        if not attached or perf.returncode not in (0, -signal.SIGINT):
            raise BenchError(f"perf record failed: {' '.join(errors.split())[:500]}")
