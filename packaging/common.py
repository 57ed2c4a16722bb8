"""What the scripts of this folder share: the repository's root, their error, and calls of other programs."""

import json
import shlex
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent


class Failure(Exception):
    """An error whose text is for the user."""


def output(*command: str | Path, cwd: Path = ROOT) -> str:
    """The standard output of a command that has to succeed. Its standard error is ours."""
    try:
        done = subprocess.run(command, cwd=cwd, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, encoding="utf-8")
    except OSError as error:
        raise Failure(f"can't run {command[0]}: {error.strerror}") from error
    if done.returncode:
        raise Failure(f"`{shlex.join(map(str, command))}` ended with status {done.returncode}")
    return done.stdout


def product_selection(workspace: Path) -> list[str]:
    """Cargo's flags that select the product's crates, and two that their tests use. Other tests and tools have `publish = false`."""
    packages = json.loads(output("cargo", "metadata", "--format-version=1", "--no-deps", cwd=workspace))["packages"]
    return ["--workspace", *(f"--exclude={package['name']}" for package in packages if package["publish"] == [])]


def run_script(main: Callable[[], None]) -> None:
    try:
        main()
    except (Failure, OSError) as error:
        sys.exit(f"packaging/{Path(sys.argv[0]).name}: {error}")
    except KeyboardInterrupt:
        sys.exit(130)
