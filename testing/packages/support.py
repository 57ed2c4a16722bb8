"""Runs programs as a user would: without the variables of this project's tests."""

import os
import subprocess
from pathlib import Path
from typing import NoReturn

import pytest

ROOT = Path(__file__).resolve().parent.parent.parent
BUILD = ROOT / "packaging/build"
VERSION = "klamm 7.8.9 (commit: 01234567; features: grpc; format levels: 1 to 2)"
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("KLAMM_", "PYTEST_")) and name != "PYTHONPATH"}


def attempt(*command: str | Path, cwd: Path | None = None, **variables: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, cwd=cwd, env=ENVIRONMENT | variables, stdin=subprocess.DEVNULL, capture_output=True, text=True)


def call(*command: str | Path, cwd: Path | None = None, **variables: str) -> str:
    """The standard output of a command that has to succeed."""
    done = attempt(*command, cwd=cwd, **variables)
    assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
    return done.stdout


def script(path: Path, text: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return path


def stand_in(directory: Path, version: str = VERSION, *flags: str) -> Path:
    """A small program in the place of klamm. It only prints `version`."""
    (directory / "main.c").write_text(f'#include <stdio.h>\nint main(void) {{ puts("{version}"); return 0; }}')
    call("cc", "-o", "klamm", "main.c", *flags, cwd=directory)
    return directory / "klamm"


def not_run(reason: str) -> NoReturn:
    if list_of_missing := os.environ.get("KLAMM_NOT_RUN"):
        with open(list_of_missing, "a") as file:
            file.write(f"{reason}\n")
    pytest.skip(reason)
    raise AssertionError("pytest.skip does not return")
