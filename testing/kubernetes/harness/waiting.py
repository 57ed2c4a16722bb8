"""Waits for conditions, with the patience that a control plane needs."""

from collections.abc import Callable
from typing import TypeVar

from klamm_harness import wait_for

T = TypeVar("T")


def wait(what: str, condition: Callable[[], T | None], seconds: float = 180) -> T:
    """The first true value of `condition`. Fails with `what` after `seconds`."""
    return wait_for(what, condition, seconds, pause_s_max=0.5)
