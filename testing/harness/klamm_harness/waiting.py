"""Waiting for conditions. `poll` is the only loop; `wait_for` and `eventually` are its two common uses."""

import time
from collections.abc import Callable
from typing import cast

# Only a test that fails waits so long.
DEADLINE_S = 120
FIRST_PAUSE_S = 0.02


class WaitTimeout(AssertionError):
    """The goal was not reached in time."""


def poll[T](goal: str, fetch: Callable[[], T], is_done: Callable[[T], object], seconds: float = DEADLINE_S, pause_s_max: float = 0.05) -> T:
    """Returns the first value of `fetch` that `is_done` accepts. The pause between two calls grows to `pause_s_max`."""
    deadline, pause_s = time.monotonic() + seconds, FIRST_PAUSE_S
    while not is_done(value := fetch()):
        if (left_s := deadline - time.monotonic()) <= 0:
            raise WaitTimeout(f"not within {seconds:.0f} s: {goal}\nthe last value: {value!r}")
        pause_s = min(pause_s, pause_s_max)
        time.sleep(min(pause_s, left_s))
        pause_s *= 1.5
    return value


def wait_for[T](goal: str, condition: Callable[[], T | None], seconds: float = DEADLINE_S, pause_s_max: float = 0.2) -> T:
    """Returns the first true value of `condition`."""
    return cast(T, poll(goal, condition, bool, seconds, pause_s_max))


def eventually(fetch: Callable[[], object], expected: object = True, seconds: float = DEADLINE_S) -> None:
    """Asserts that `fetch` comes to return the expected value."""
    poll(f"the value is {expected!r}", fetch, lambda value: value == expected, seconds, 0.1)
