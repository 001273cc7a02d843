"""Waits for a condition: `poll` and `eventually` in blocking code, `until` on an event loop."""

import asyncio
import time
from collections.abc import Awaitable, Callable

from temporalio.service import RPCError

# How many seconds a step may take in blocking code, and on an event loop. Only a broken server exceeds them.
PATIENCE = 60
DEADLINE = 90


class Failed(Exception):
    """A command has failed, or a condition does not hold."""


def expect(condition: object, what: object) -> None:
    if not condition:
        raise Failed(what)


def poll[T](what: str, look: Callable[[], T]) -> T:
    """The first true result of `look`. A failed assertion ends the wait."""
    deadline = time.monotonic() + PATIENCE
    while not (result := look()):
        if time.monotonic() > deadline:
            raise AssertionError(f"waited in vain for {what}")
        time.sleep(0.1)
    return result


def eventually[T](what: str, look: Callable[[], T], seconds: float = 120) -> T:
    """The first true result of `look`. A failed assertion counts as "not yet", and is shown if the time runs out."""
    deadline, pause = time.monotonic() + seconds, 0.1
    while True:
        failure = None
        try:
            if result := look():
                return result
        except AssertionError as error:
            failure = error
        if time.monotonic() > deadline:
            raise AssertionError(f"waited in vain for {what}: {failure or 'no answer'}")
        time.sleep(pause)
        pause = min(pause * 1.5, 2)


async def until[T](what: str, attempt: Callable[[], Awaitable[T]]) -> T:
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
