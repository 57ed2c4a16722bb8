"""The polling loop for all waits with a deadline. A condition ends the wait early by raising, as when a broker has died."""

import time
from collections.abc import Callable

from .errors import BenchError

# The limit on the start of any server.
START_S = 120


def poll(condition: Callable[[], object], timeout_s: float, interval_s: float = 0.05) -> bool:
    """Returns whether the condition became true in time."""
    deadline = time.monotonic() + timeout_s
    while not condition():
        if (left_s := deadline - time.monotonic()) <= 0:
            return False
        time.sleep(min(left_s, interval_s))
    return True


def wait_for(expected: str, condition: Callable[[], object], timeout_s: float = START_S, interval_s: float = 0.05) -> None:
    """`expected` completes the error "waited 120 s for …"."""
    if not poll(condition, timeout_s, interval_s):
        raise BenchError(f"waited {timeout_s:g} s for {expected}")
