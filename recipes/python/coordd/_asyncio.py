"""The API for asyncio. The event loop only waits for results, so a busy one delays no renewal."""

from __future__ import annotations

import asyncio
import inspect
import math
import sys
from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import datetime
from functools import partial
from typing import Any, TypeVar

from ._acquisition import CLEANUP_SECONDS, Acquisition
from ._base import BaseClient, BaseLock
from ._callbacks import check_arguments, check_result
from ._clock import now
from ._deadlock import enter_async_block
from ._errors import Error
from ._future import Future, subscribed, time_left
from ._grant import BaseHold, Grant, format_scheduled
from ._owner import Owner
from ._pool import Pool

T = TypeVar("T")


def _on_this_loop(callback: Callable[[], object]) -> Callable[[], None]:
    """Return a function by which any thread makes the running event loop call callback."""
    loop = asyncio.get_running_loop()

    def schedule() -> None:
        with suppress(RuntimeError):  # The loop is closed.
            loop.call_soon_threadsafe(callback)

    return schedule


async def _first(*futures: Future[Any], until: float = math.inf) -> None:
    """Suspend this task until one of the futures is done, or until the time has come."""
    woken = asyncio.Event()
    left = time_left(futures, until)
    timer = asyncio.get_running_loop().call_later(left, woken.set) if left < math.inf else None
    try:
        with subscribed(futures, _on_this_loop(woken.set)):
            await woken.wait()
    finally:
        if timer:
            timer.cancel()


async def _run_in(pool: Pool, work: Callable[[float], T]) -> T:
    """Await a blocking function. It runs to its end even if this task is cancelled."""
    future = pool.submit(work)
    await _first(future)
    return future.result()


class AsyncHold(BaseHold):
    """What async with or AsyncLock.acquire holds. Other threads may use valid and check.

    It has the attributes token, sort_key, slot_tokens and release_asked.
    """

    def __init__(self, grant: Grant) -> None:
        super().__init__(grant)
        self.release_asked = asyncio.Event()
        """Is set when somebody asks for a release. The holder decides."""
        grant.attempt.release_asked.subscribe(_on_this_loop(self.release_asked.set))

    async def sleep(self, seconds: float = math.inf) -> None:
        """Sleep, and raise like check as soon as the work must stop."""
        if not self._grant.inherited():
            await _first(*self._grant.stops, until=now() + seconds)
        self.check()

    async def release(self) -> None:
        """Release the hold, and raise LostError if it has not lasted until now. Further calls do nothing."""
        await self._release(confirm=True)

    async def _release(self, *, confirm: bool) -> None:
        grant = self._grant
        if not grant.finished.done() and not grant.inherited():
            grant.finished.set(None)
            await _run_in(grant.pool, partial(grant.release, confirm=confirm))


class _CancelScope:
    """Cancels the present task when its work must stop, in the way of asyncio.timeout."""

    def __init__(self, grant: Grant) -> None:
        self._grant = grant
        self._task = asyncio.current_task()
        self._reason: Error | None = None
        if sys.version_info >= (3, 11):
            self._earlier_cancels = self._task.cancelling() if self._task else 0
        for stop in grant.stops:
            stop.subscribe(_on_this_loop(self._cancel))

    def leave(self) -> Error | None:
        """Return why the task was cancelled, if only this scope has cancelled it."""
        task, self._task = self._task, None
        if not task or not self._reason:
            return None
        if sys.version_info >= (3, 11) and task.uncancel() > self._earlier_cancels:
            return None
        return self._reason

    def _cancel(self) -> None:
        if self._task and not self._reason and not self._grant.finished.done():
            self._reason = self._grant.interruption()
            self._task.cancel(str(self._reason))


class AsyncBlock(BaseLock):
    """The async with statement, which the locks of both clients have."""

    async def __aenter__(self) -> AsyncHold:
        acquisition = self._new_acquisition()
        enter_async_block(acquisition)
        self._entered = await self._acquire_async(acquisition)
        self._scope = _CancelScope(self._entered._grant)
        return self._entered

    async def __aexit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        reason = self._scope.leave()
        await self._entered._release(confirm=error is None)
        if reason and isinstance(error, asyncio.CancelledError):
            raise reason from error

    async def _acquire_async(self, acquisition: Acquisition) -> AsyncHold:
        loop = asyncio.get_running_loop()

        def abandon_if_orphaned() -> None:
            if loop.is_closed():
                acquisition.abandon()

        try:
            self._core.start(acquisition, Owner())
            with subscribed([acquisition.outcome], abandon_if_orphaned):
                await _first(acquisition.outcome)
            hold = AsyncHold(acquisition.outcome.result())
            hold.check()  # The loop may have been busy since the grant.
            return hold
        except BaseException as error:
            acquisition.abandon()
            if not isinstance(error, GeneratorExit):  # A coroutine that is being destroyed cannot wait.
                await _first(acquisition.ended, until=now() + CLEANUP_SECONDS)
            raise


class AsyncLock(AsyncBlock):
    """One acquisition of a lock, a semaphore or a leadership. Use async with, or acquire and release.

    If the hold is lost or the client is closed, the block is cancelled, and async with raises LostError or ClosedError.
    """

    _hold: AsyncHold | None = None

    async def acquire(self) -> AsyncHold:
        """Wait for the hold. It lasts until release is awaited, here or on the hold. A loss cancels no task."""
        self._hold = await self._acquire_async(self._new_acquisition())
        return self._hold

    async def release(self) -> None:
        """Release what acquire has returned, like AsyncHold.release."""
        if not self._hold:
            raise RuntimeError(f"{self._request.name} was not acquired")
        await self._hold.release()


class AsyncClient(BaseClient[AsyncLock]):
    """A client for asyncio. It belongs to no event loop, so a module may make it, and forked processes may share it."""

    _lock_type = AsyncLock

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def leader(self, name: str) -> str | None:
        """Return the value of an election's leader, or None if nobody leads."""
        return await _run_in(self._core.runtime().starts, partial(self._core.leader, name))

    async def run_once(
        self,
        name: str,
        scheduled: datetime,
        job: Callable[[AsyncHold], Awaitable[object]],
        *,
        wait: float | None = None,
    ) -> bool:
        """Await job under a lock, like Client.run_once. The next caller also runs a job again that was cancelled."""
        check_arguments("the job", job, arguments=1)
        due = format_scheduled(scheduled)
        async with self.lock(name, wait=wait) as hold:
            grant = hold._grant
            if not await _run_in(grant.pool, partial(grant.begin_run, due)):
                return False
            hold.check()
            try:
                work = job(hold)
                result = await work if inspect.isawaitable(work) else work
            except Exception:
                with suppress(Error):  # The job's error matters more.
                    await _finish_run(grant, due, succeeded=False)
                raise
            check_result("the job", result)
            await _finish_run(grant, due, succeeded=True)
            return True

    async def verify(self, token: str, name: str) -> bool:
        """Ask the cluster whether a token holds the lock, semaphore or election of this name now."""
        return await _run_in(self._core.runtime().starts, partial(self._core.verify, token, name))

    async def close(self) -> None:
        """End all waits and blocks with ClosedError. Each block keeps its hold until it has ended.

        It gives the blocks two seconds for that, because a server may end its process as soon as this returns.
        """
        began = now()
        try:
            for acquisition in self._core.interrupt():
                await _first(acquisition.outcome, until=began + self._core.options.timeout)
                await _first(acquisition.ended, until=began + CLEANUP_SECONDS)
        finally:
            self._core.transport.close()


async def _finish_run(grant: Grant, due: str, *, succeeded: bool) -> None:
    """Record a run. A cancellation waits for that, or the release could overtake it and the job would run again."""
    recorded = grant.pool.submit(partial(grant.finish_run, due, succeeded=succeeded))
    try:
        await _first(recorded)
    except asyncio.CancelledError:
        await _first(recorded)
        raise
    recorded.result()
