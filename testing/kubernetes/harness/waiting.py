"""Waits for conditions, with the patience that a control plane needs."""

from collections.abc import Callable

from klamm_harness import wait_for


def wait[T](what: str, condition: Callable[[], T | None], seconds: float = 180) -> T:
    """The first true value of `condition`. Fails with `what` after `seconds`."""
    return wait_for(what, condition, seconds, pause_s_max=0.5)
