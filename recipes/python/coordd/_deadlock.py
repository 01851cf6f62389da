"""Keeps a call from waiting for what only its own thread or task can release, and warns where that is likely."""

import asyncio
import math
from contextvars import ContextVar
from weakref import WeakKeyDictionary

from ._acquisition import Acquisition
from ._answers import JSON
from ._clock import now
from ._errors import BusyError, DeadlockError, RefusedError, UnavailableError
from ._future import result_of
from ._owner import Owner
from ._registry import are_rivals, rivals_on_this_thread
from ._runtime import Runtime
from ._scheduler import first

_WARN_AFTER_SECONDS = 1

# The acquisitions of the running code. New tasks and asyncio.to_thread inherit them.
_enclosing: ContextVar[tuple[Acquisition, ...]] = ContextVar("coordd acquisitions", default=())
_async_blocks: WeakKeyDictionary[asyncio.Task[object], list[Acquisition]] = WeakKeyDictionary()


def prevent_deadlock(acquisition: Acquisition, owner: Owner) -> None:
    """Raise if an acquisition cannot be granted while its caller blocks. Call it before the acquisition starts.

    A wait with a limit ends by itself. It is cut short only if it would stall other tasks of an event loop in vain.
    """
    request, unlimited = acquisition.request, acquisition.deadline == math.inf
    stuck = [
        other
        for other, its_owner in rivals_on_this_thread(acquisition)
        if its_owner.is_blocked_by(owner) and (unlimited or its_owner.is_other_task(owner)) and _stays(other)
    ]
    if not stuck:
        return
    why = (
        f"waiting for {request.name} would block the thread that has to release it: "
        "locks are not reentrant, and coroutines must use 'async with'"
    )
    error = DeadlockError(why) if unlimited else BusyError(why)
    if any(request.excludes(other.request) for other in stuck) or _exceeds_limit(acquisition, stuck):
        raise error
    if unlimited and request.shared and any(other.grant for other in stuck):
        acquisition.fail_if_blocked(error)  # Only a writer can be ahead, and it waits for this thread's reader.


def enter_async_block(acquisition: Acquisition) -> None:
    """Note an async with statement. Raise if it would wait without limit for the end of one that encloses it."""
    if not (task := asyncio.current_task()):
        return
    enclosing = [other for other in _async_blocks.get(task, ()) if _stays(other)]
    request = acquisition.request
    for other in enclosing:
        if acquisition.deadline == math.inf and are_rivals(acquisition, other) and request.excludes(other.request):
            raise DeadlockError(f"this task holds {request.name} already: locks are not reentrant")
    _async_blocks[task] = [*enclosing, acquisition]


def innermost_holder(runtime: Runtime) -> Acquisition | None:
    """Return the latest valid hold that the running code has from a client."""
    return next((each for each in reversed(_enclosing.get()) if each.runtime is runtime and each.is_working()), None)


def warn_if_nested(acquisition: Acquisition) -> None:
    """Log a warning if an acquisition keeps waiting for a hold of the code that has started it.

    This is no error, because the holder may never wait for the task that it has started.
    """
    enclosing = [other for other in _enclosing.get() if _stays(other)]
    _enclosing.set((*enclosing, acquisition))
    holders = [other for other in enclosing if are_rivals(acquisition, other)]
    runtime = acquisition.runtime

    async def watch() -> None:
        while not acquisition.outcome.done():
            await first(acquisition.outcome, until=now() + _WARN_AFTER_SECONDS)
            if not any(map(_stays, holders)):
                return
            if acquisition.blocked():
                runtime.logs.submit(lambda _: runtime.warnings.waiting_for_own_holder(acquisition.request.name))
                return

    if holders:
        runtime.scheduler.spawn(watch)


def _stays(acquisition: Acquisition) -> bool:
    """Report whether it holds or will hold until its owner runs."""
    if acquisition.ending():
        return False
    return acquisition.grant.attempt.remaining() > 0 if acquisition.grant else not acquisition.outcome.done()


def _exceeds_limit(acquisition: Acquisition, stuck: list[Acquisition]) -> bool:
    request, runtime = acquisition.request, acquisition.runtime
    if request.kind != "semaphore":
        return False

    def read_limit(since: float) -> JSON:
        return runtime.starts.call("semaphores/getlimit", {"name": request.name}, runtime.options.timeout, since)[0]

    try:
        limit = int(result_of(runtime.starts.submit(read_limit)).get("limit", 0))
    except RefusedError:  # The semaphore has no limit yet.
        limit = int(request.limit)
    except UnavailableError:
        if not runtime.options.wait_through_outages:
            raise
        return False
    weight, *others = (int(each.request.weight or 1) for each in (acquisition, *stuck))
    return weight <= limit < weight + sum(others)
