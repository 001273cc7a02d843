"""Waits for a condition."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import TypeVar

from temporalio.service import RPCError

# How long anything may take, in seconds. Generous: only a broken server exceeds it.
DEADLINE = 90

T = TypeVar("T")


class Failed(Exception):
    """A command has failed, or a condition does not hold."""


async def until(what: str, attempt: Callable[[], Awaitable[T]]) -> T:
    """The result of the first attempt that does not fail."""
    started = time.monotonic()
    while True:
        try:
            return await attempt()
        except (Failed, RPCError) as error:
            waited = time.monotonic() - started
            if waited > DEADLINE:
                raise Failed(f"waited in vain for {what}: {error}") from error
        await asyncio.sleep(min(0.1 + waited / 5, 1))
