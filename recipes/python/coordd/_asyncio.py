"""The API for asyncio. The event loop only waits for results, so a busy one delays no renewal."""

from __future__ import annotations

import asyncio
import inspect
import math
import sys
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from types import FrameType
from typing import Any, TypeVar

from ._acquisition import CLEANUP_SECONDS, Acquisition
from ._base import BaseClient, BaseLock
from ._callbacks import check_arguments, check_result
from ._clock import now
from ._core import Core
from ._coroutines import coroutine_function
from ._deadlock import enter_async_block
from ._decorator import F, decorate
from ._errors import BusyError, Error
from ._future import Future, on_this_loop, subscribed, suspend_on
from ._grant import BaseHold, Grant, format_scheduled
from ._holds import Actor, Blocks, CallSite, Use, calling_generator, current_actor
from ._owner import Owner, task_and_its_waiters
from ._registry import acquisitions
from ._request import Request, hold_limit

T = TypeVar("T")


async def _result_of(future: Future[T]) -> T:
    """Await the value of a future. Its work goes on even if this task is cancelled."""
    await suspend_on(future)
    return future.result()


class AsyncHold(BaseHold):
    """What async with or AsyncLock.acquire holds. Other threads may use valid and check.

    It has the attributes token, sort_key, slot_tokens and release_asked. Unlike Hold, it has no on_stop.
    """

    def __init__(self, grant: Grant) -> None:
        super().__init__(grant)
        self.release_asked = asyncio.Event()
        """Is set when somebody asks for a release. The holder decides."""
        grant.attempt.release_asked.subscribe(on_this_loop(self.release_asked.set))

    async def sleep(self, seconds: float = math.inf) -> None:
        """Sleep, and raise like check as soon as the work must stop."""
        if not self._grant.inherited():
            await suspend_on(*self._grant.stops, until=now() + seconds)
        self.check()

    async def release(self) -> None:
        """Release the hold, and raise LostError if it has not lasted until now. Further calls do nothing."""
        await self._release(raise_loss=True)

    async def _release(self, *, raise_loss: bool, until: float = math.inf) -> None:
        """Release the hold. After the time until, or a cancellation, the release goes on without this task."""
        grant = self._grant
        if not grant.finish():
            return

        await suspend_on(grant.released, until=until)
        if raise_loss:
            grant.released.result()


class _CancelScope:
    """Cancels the task of a block when its work must stop, in the way of asyncio.timeout.

    gather, shield and, before Python 3.12, wait_for enter a block in a task of their own. When that one has returned,
    a loss cancels the task that has awaited it.
    """

    def __init__(self, acquisition: Acquisition, grant: Grant, caller: Actor) -> None:
        self._acquisition = acquisition
        self._grant = grant
        self._is_open = True
        self._reason: Error | None = None
        self._cancelled: asyncio.Task[object] | None = None
        self._entering = asyncio.current_task()
        tasks = task_and_its_waiters(caller if isinstance(caller, asyncio.Task) else self._entering)
        self._earlier_cancels = {task: _count_cancels(task) for task in tasks}
        self._watch_task()
        self._cancel_after(grant)

    def leave(self) -> Error | None:
        """Return why the task was cancelled, if only this scope has cancelled it."""
        self._is_open = False
        for task in self._earlier_cancels:
            task.remove_done_callback(self._watch_task)
        if not self._cancelled:
            return None
        if sys.version_info >= (3, 11) and self._cancelled.uncancel() > self._earlier_cancels[self._cancelled]:
            return None
        return self._reason

    def _is_working(self) -> bool:
        return self._is_open and not self._grant.finished.done()

    def _task(self) -> asyncio.Task[object] | None:
        awaited: asyncio.Task[object] | None = None
        for task in self._earlier_cancels:
            if awaited and (awaited.cancelled() or awaited.exception()):
                break
            if not task.done():
                return task
            awaited = task
        return None

    def _cancel_after(self, grant: Grant) -> None:
        for stop in grant.stops:
            stop.subscribe(on_this_loop(self._cancel))

    def _nested_work(self) -> Grant | None:
        """Return a hold that a leader's work has taken, and that a shutdown lets it finish."""
        if self._acquisition.request.kind != "election":
            return None
        return next((a.grant for a in acquisitions() if a.outer is self._acquisition and a.is_working()), None)

    def _cancel(self) -> None:
        if not self._is_working():
            return
        task = self._task()
        if self._grant.attempt.loss():
            asyncio.get_running_loop().call_later(CLEANUP_SECONDS, self._warn_if_working)
        elif task is not self._entering:  # It may be the caller of close, and it keeps the hold.
            return
        elif nested := self._nested_work():
            self._cancel_after(nested)
            return
        if task and not self._cancelled:
            self._cancelled = task
            self._reason = self._grant.interruption()
            task.cancel(str(self._reason))

    def _watch_task(self, _ended: object = None) -> None:
        """Watch only the block's present task: thousands of blocks may share the one that awaits it."""
        if not self._is_working():
            return
        if task := self._task():
            task.add_done_callback(self._watch_task)
        else:
            self._warn("has outlived its task, so a loss cancels nothing")

    def _warn_if_working(self) -> None:
        if self._is_working():
            self._warn("goes on although its hold is lost")

    def _warn(self, why: str) -> None:
        runtime, name = self._acquisition.runtime, self._acquisition.request.name
        runtime.logs.submit(lambda _: runtime.warnings.unstopped_block(name, why))


def _count_cancels(task: asyncio.Task[object]) -> int:
    if sys.version_info >= (3, 11):
        return task.cancelling()
    return 0


class AsyncBlock(BaseLock):
    """The async with statement and the decorator, which the locks of both clients have."""

    def __init__(self, core: Core, request: Request) -> None:
        super().__init__(core, request)
        self._async_blocks: Blocks[tuple[AsyncHold, _CancelScope]] = Blocks(self._holds)

    def __call__(self, function: F) -> F:
        """Make a function hold this during each call, as if its body were in a with or async with statement.

        It raises TypeError for a generator, and for an object such as a Celery task: put it directly above the def.
        """
        return decorate(self, function)

    @coroutine_function
    def __aenter__(self) -> Coroutine[Any, Any, AsyncHold]:
        return self._enter(CallSite(sys._getframe(1)), self._holds.begin_use(by_block=True))

    @coroutine_function
    def __aexit__(self, _type: object, error: BaseException | None, _traceback: object) -> Coroutine[Any, Any, None]:
        return self._exit(CallSite(sys._getframe(1)), error)

    async def _enter(self, site: CallSite, use: Use) -> AsyncHold:
        acquisition = self._core.new_acquisition(self._request)
        with acquisition.reporter.refusals():
            enter_async_block(acquisition)
        hold = await self._acquire_async(acquisition, use)
        self._async_blocks.enter(site, (hold, _CancelScope(acquisition, hold._grant, site.actor)))
        return hold

    async def _exit(self, site: CallSite, error: BaseException | None) -> None:
        block = self._async_blocks.leave(site)
        entered, scope = block or (None, None)
        reason = scope.leave() if scope else None
        cancelled = isinstance(error, asyncio.CancelledError)
        hold = self._holds.to_exit(entered, site)
        if isinstance(hold, AsyncHold):
            await hold._release(raise_loss=error is None, until=now() + CLEANUP_SECONDS if cancelled else math.inf)
        if reason and cancelled:
            raise reason from error

    async def _acquire_async(self, acquisition: Acquisition, use: Use) -> AsyncHold:
        loop = asyncio.get_running_loop()

        def abandon_if_orphaned() -> None:
            if loop.is_closed():
                acquisition.abandon()

        try:
            self._core.start(acquisition, Owner())
            with subscribed([acquisition.outcome], abandon_if_orphaned):
                await suspend_on(acquisition.outcome)
            hold = AsyncHold(acquisition.pick_up())
            self._holds.add(hold, use)
            return hold
        except BaseException as error:
            acquisition.abandon()
            if not isinstance(error, GeneratorExit):  # A coroutine that is being destroyed cannot wait.
                await suspend_on(acquisition.ended, until=now() + CLEANUP_SECONDS)
            raise


class AsyncLock(AsyncBlock):
    """A lock, a semaphore or a leadership, which tasks may share. Use async with, or acquire and release.

    If the hold is lost or the client is closed, the block is cancelled, and async with raises LostError or ClosedError.

    - Like asyncio.timeout, a block cancels one task, once: the one that has entered it, also through wait_for, gather
      or shield. It stops neither the tasks that it has started, nor one to which you hand its AsyncExitStack, nor the
      server whose lifespan it is.
    - Call hold.check in each round of a loop. Code can swallow a cancellation, as wait_for does before Python 3.12 when
      its result is ready.
    - Cancelling a block releases its hold, even if a thread that it has started still works, as in asyncio.to_thread.
      So take the lock inside the function that runs on the thread, or fence the thread's writes.
    - The client logs a warning if a block outlives its task, or still runs two seconds after a loss.
    - A cancelled task leaves the queue, or releases its hold once its block has ended.
    - In Python 3.10, a block that is cancelled just as it loses its lock raises LostError, not CancelledError.
    """

    @coroutine_function
    def acquire(self) -> Coroutine[Any, Any, AsyncHold]:
        """Wait for the hold. It lasts until release is awaited, here or on the hold. A loss cancels no task."""
        return self._acquire(self._request, self._holds.begin_use())

    @coroutine_function
    def try_acquire(self, *, wait: float = 0) -> Coroutine[Any, Any, AsyncHold | None]:
        """Acquire with this wait in place of the lock's, and return None instead of raising BusyError."""
        return self._try_acquire(wait, self._holds.begin_use())

    @coroutine_function
    def release(self) -> Coroutine[Any, Any, None]:
        """Release what acquire has returned, like Lock.release."""
        return self._release(current_actor(), calling_generator())

    async def _acquire(self, request: Request, use: Use) -> AsyncHold:
        return await self._acquire_async(self._core.new_acquisition(request), use)

    async def _try_acquire(self, wait: float, use: Use) -> AsyncHold | None:
        try:
            return await self._acquire(replace(self._request, wait=wait), use)
        except BusyError:
            return None

    async def _release(self, caller: Actor, generator: FrameType | None) -> None:
        hold = self._holds.to_release(caller, generator)
        if isinstance(hold, AsyncHold):
            await hold.release()


class AsyncClient(BaseClient[AsyncLock]):
    """A client for asyncio. It belongs to no event loop, so a module may make it, and forked processes may share it.

    It has the arguments and methods of Client. Its threads renew the holds, so a busy event loop loses none. Await
    shutdown or close at the end of a service's lifespan.
    """

    _lock_type = AsyncLock

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def leader(self, name: str) -> str | None:
        """Return the value of an election's leader, or None if nobody leads."""
        return await _result_of(self._core.leader(name))

    async def run_once(
        self,
        name: str,
        scheduled: datetime,
        job: Callable[[AsyncHold], Awaitable[object]],
        *,
        wait: float | None = None,
        max_hold: float | None = None,
    ) -> bool:
        """Await job under a lock, like Client.run_once. The next caller also runs a job again that was cancelled."""
        check_arguments("the job", job, arguments=1)
        due = format_scheduled(scheduled)
        async with self.lock(name, wait=wait, max_hold=hold_limit(max_hold)) as hold:
            grant = hold._grant
            if not (await _result_of(grant.begin_run(due))).get("due"):
                return False
            hold.check()
            try:
                work = job(hold)
                result = await work if inspect.isawaitable(work) else work
            except Exception:
                if self._core.is_open():  # Otherwise the shutdown may have made it fail.
                    with suppress(Error):  # The job's error matters more.
                        await _result_of(grant.finish_run(due, succeeded=False))
                raise
            check_result("the job", result)
            await _result_of(grant.finish_run(due, succeeded=True))
            return True

    async def verify(self, token: str, name: str) -> bool:
        """Ask the cluster whether a token holds the lock, semaphore or election of this name now."""
        return await _result_of(self._core.verify(token, name))

    async def shutdown(self, wait: float = 10) -> None:
        """Let running work finish, and then close the client, like Client.shutdown.

        The block of a leader is cancelled at once, unless it has begun a job or taken a lock that still has time.
        """
        began = now()
        for acquisition, owner in self._core.shut_down(wait).items():
            if acquisition.ending() or not owner.is_this_task():
                broken = acquisition.runtime.scheduler.broken
                await suspend_on(acquisition.reported, broken, until=began + wait + CLEANUP_SECONDS)
        await suspend_on(self._core.close_sessions(), until=min(began + wait, now()) + CLEANUP_SECONDS)

    async def close(self) -> None:
        """End all waits and blocks with ClosedError. Each block keeps its hold until it has ended.

        It gives the blocks two seconds for that, because a server may end its process as soon as this returns.
        """
        began = now()
        try:
            for acquisition in self._core.close():
                await suspend_on(acquisition.outcome, until=began + self._core.options.timeout)
                await suspend_on(acquisition.reported, until=began + CLEANUP_SECONDS)
            await suspend_on(self._core.close_sessions(), until=began + CLEANUP_SECONDS)
        finally:
            self._core.transport.close()
