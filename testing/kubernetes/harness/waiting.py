"""Waits for conditions."""

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")


def wait(what: str, condition: Callable[[], T | None], seconds: float = 180) -> T:
    """The first true value of `condition`. Fails with `what` after `seconds`."""
    deadline = time.monotonic() + seconds
    pause = 0.05
    while not (value := condition()):
        if time.monotonic() > deadline:
            raise AssertionError(f"waited {seconds} s for {what}")
        time.sleep(pause)
        pause = min(pause * 1.5, 0.5)
    return value
