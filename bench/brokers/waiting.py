"""Waits with a deadline, which raise `BenchError`. A condition ends the wait early by raising, as when a broker has died."""

from collections.abc import Callable

import klamm_harness

from .errors import BenchError

# The limit on the start of any server.
START_S = 120


def poll(condition: Callable[[], object], timeout_s: float, interval_s: float = 0.05) -> bool:
    """Returns whether the condition became true in time. `interval_s` is the longest pause between two calls."""
    try:
        klamm_harness.poll("the condition is true", condition, bool, timeout_s, interval_s)
    except klamm_harness.WaitTimeout:
        return False
    return True


def wait_for(expected: str, condition: Callable[[], object], timeout_s: float = START_S, interval_s: float = 0.05) -> None:
    """`expected` completes the error "waited 120 s for …"."""
    if not poll(condition, timeout_s, interval_s):
        raise BenchError(f"waited {timeout_s:g} s for {expected}")
