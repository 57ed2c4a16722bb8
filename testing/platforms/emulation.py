"""The two binaries under test, and scripts that run the arm64 one under qemu."""

import os
import shlex
from pathlib import Path

NATIVE, ARM64 = Path(os.environ["KLAMM_BIN"]), Path(os.environ["ARM64_KLAMM"])
# The tour clears the environment, so the processor is also passed as a flag.
QEMU = ["qemu-aarch64", "-cpu", os.environ["QEMU_CPU"], "-L", "/usr/aarch64-linux-gnu"]


def write_script(directory: Path, text: str) -> Path:
    path = directory / "klamm"
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return path


def exec_line(*command: str | Path) -> str:
    return f'exec {shlex.join(map(str, command))} "$@"'


def emulated(directory: Path, binary: Path = ARM64, page_bytes: int = 4096) -> Path:
    """Writes a `klamm` that runs an arm64 binary."""
    return write_script(directory, exec_line(*QEMU, "-p", str(page_bytes), binary))


def mixed(directory: Path, arm64_brokers: set[int]) -> Path:
    """Writes a `klamm` that runs these brokers on arm64, and other brokers and commands natively."""
    cases = "".join(f"*' --set=node.id={broker} '*) {exec_line(*QEMU, ARM64)};; " for broker in arm64_brokers)
    return write_script(directory, f'case "$*" in {cases}*) {exec_line(NATIVE)};; esac')
