"""The logic of a wait, from the request to the grant."""

from __future__ import annotations

import math
import os
import socket
from collections.abc import Callable
from typing import Any, TypeVar

from ._answers import ALREADY_EXISTS, JSON, is_certificate_failure
from ._attempt import Attempt
from ._clock import now
from ._errors import BusyError, ClosedError, Error, LostError, RefusedError, UnavailableError
from ._events import Reporter
from ._future import Future, time_left
from ._grant import Grant
from ._pool import Pool
from ._queue import Waiter
from ._request import Request
from ._runtime import Runtime
from ._scheduler import first
from ._second_poll import SecondPoll
from ._session import RETRY_SECONDS
from ._statement import Statement
from ._transport import Outage

T = TypeVar("T")

CLEANUP_SECONDS = 2  # A caller that gives up waits so long for its attempt to end. Then that goes on without it.
_TRY_SECONDS = 0.1  # The first call is short, because its answer has the warnings.
_POLL_SECONDS = 5  # Without a second poll, a member that freezes delays the grant by this.
_SHARED_POLL_SECONDS = 1  # With more names than connections, the waiters take turns.
_FAILOVER_SECONDS = 1  # After a member has failed, an overdue wait gives the others so long to answer.
_LOAD_SECONDS = 2  # The calls of a full pool slow each other down, so the member gets this much more time.


class Acquisition:
    """One wait and its hold, as a task of the scheduler. Any thread may use its public members."""

    def __init__(self, runtime: Runtime, request: Request, statement: Statement | None = None) -> None:
        """statement is the with statement whose end must end the hold."""
        self.runtime = runtime
        self.request = request
        self.outcome: Future[Grant] = runtime.scheduler.fail_if_broken(Future())
        self.ended: Future[None] = Future()  # It has nothing in the cluster any more, unless no member answers.
        self.reported: Future[None] = Future()  # It has ended, and notify and the log have been told.
        self.reporter = Reporter(runtime, request)
        self.grant: Grant | None = None
        self.outer: Acquisition | None = None  # The innermost hold of the code that has asked for this one.
        self.deadline = request.deadline()
        self._began = now()
        self._through_outages = runtime.options.wait_through_outages
        self._statement = statement
        # The following three ways to end it build on each other.
        self._dismissed: Future[None] = Future()
        self._interrupted: Future[None] = Future()
        self._abandoned: Future[None] = Future()
        self._keeps_place = False  # Whether it joins the cluster's queue, or only tries.
        self._waiter: Waiter | None = None
        self._attempt: Attempt | None = None
        self._error_if_blocked: Error | None = None

    def fail_if_blocked(self, error: Error) -> None:
        """Make it fail as soon as the cluster says that it must wait. Call this before start."""
        self._error_if_blocked = error

    def start(self) -> None:
        self.runtime.scheduler.spawn(self._run)

    def pick_up(self) -> Grant:
        """Return the grant once there is an outcome, or raise. A grant may have ended before its caller got to run."""
        grant = self.outcome.result()
        grant.check()
        return grant

    def dismiss(self) -> None:
        """End the wait with ClosedError. A holder goes on."""
        self._dismissed.set(None)

    def interrupt(self) -> None:
        """End the wait with ClosedError, or tell the holder to stop."""
        self.dismiss()
        self._interrupted.set(None)

    def abandon(self) -> None:
        """End the wait of a caller that has gone, and release a grant that it has not picked up."""
        self._abandoned.set(None)
        self.interrupt()
        self.runtime.scheduler.call_soon(self._end_unless_started)

    def ending(self) -> bool:
        """Report whether it will end without further action of its caller."""
        if self._statement and self._statement.has_ended():
            return True
        if self.grant:
            return self._abandoned.done() or self.grant.finished.done()
        return self._dismissed.done()

    def is_working(self) -> bool:
        return self.grant is not None and self.grant.valid()

    def continues_work(self) -> bool:
        """Report whether it belongs to work that a shutdown lets finish, as the lock of each item of a job does."""
        outer = self.outer
        if not outer or "election" in (self.request.kind, outer.request.kind):
            return False
        return outer.is_working()

    def blocked(self) -> bool:
        """Report whether it waits for a holder, rather than for an answer. Only the scheduler may ask."""
        return self._waiter is not None and not self.outcome.done() and self._waiter.queue.blocked()

    def _end_unless_started(self) -> None:
        """An exception from a signal handler can come before start."""
        if not self._waiter:
            self.ended.set(None)

    async def _run(self) -> None:
        try:
            with self.runtime.queues.join(self.request) as waiter:
                self._waiter = waiter
                await self._await_admission(waiter)
                self.grant = await self._contend(waiter)
        except Exception as error:
            # The traceback must lose this frame. unittest clears the frames of an error, which would close this task.
            await self._give_up(error.with_traceback(error.__traceback__ and error.__traceback__.tb_next))
        else:
            await self._hold(self.grant)
        self.outer = None  # Otherwise overlapping holds would form an endless chain.
        self.ended.set(None)

        await self.reporter.flush()
        self.reported.set(None)

    async def _give_up(self, error: Exception) -> None:
        attempt = self._discard_attempt()
        if attempt and not isinstance(error, UnavailableError):
            while not attempt.closed.done() and not self._final_outage():
                await first(attempt.closed, until=now() + RETRY_SECONDS)

        self.reporter.not_granted(error)
        self.outcome.fail(error)

    async def _hold(self, grant: Grant) -> None:
        self.reporter.holding()
        self._abandoned.subscribe(grant.finish)
        self.outcome.set(grant)

        await grant.supervise(self._statement)
        self._discard_attempt()

    async def _await_admission(self, waiter: Waiter) -> None:
        """Wait in the client's queue. Even the shortest wait gets what is free, so it fails only on evidence."""
        if not waiter.admitted.done():
            self.reporter.waiting()
        await self._wait(waiter.admitted, until=0 if self._error_if_blocked else self.deadline)
        if not waiter.admitted.done():
            if waiter.queue.blocked() and not self.runtime.transport.outage:
                raise self._busy()
            waiter.queue.note_overdue(waiter)
            await self._wait(waiter.admitted)
        if not waiter.admitted.result():
            raise self._busy()
        self._keeps_place = now() < self.deadline

    async def _contend(self, waiter: Waiter) -> Grant:
        """Wait in the cluster's queue, with a new session whenever one ends, as in an outage or a pause."""
        since, may_join = self._began, True
        while True:
            try:
                if not self._attempt or not self._attempt.remaining():
                    self._discard_attempt()
                    self._attempt = await self._open_attempt(since, may_join=may_join)
                if grant := await self._await_grant(self._attempt, waiter):
                    return grant
                if self._attempt.needs_new_session:  # Even a single try gets that.
                    self._attempt.discard()
                    await self._wait(self._attempt.closed)  # The keys of its session may be in the way.
                    may_join = False
                    continue
                if now() >= self.deadline:
                    raise UnavailableError(f"the session ended during the wait for {self.request.name}")
            except UnavailableError as error:
                if not self._outlasts(error):
                    raise
            except RefusedError as refusal:
                if now() >= self.deadline or not self.runtime.transport.password_grace.may_pass(refusal):
                    raise
            waiter.blocked = False
            await self._wait(until=now() + RETRY_SECONDS)
            since = now()

    async def _open_attempt(self, since: float, *, may_join: bool) -> Attempt:
        attempt = Attempt(self.runtime, self.request)
        if may_join and attempt.join():
            return attempt

        def open_attempt(_: float) -> Attempt:
            has_joined = may_join and attempt.join()  # Another caller may have opened a shared session meanwhile.
            if not has_joined:
                attempt.open(since)
            self.ended.subscribe(attempt.discard)  # The wait may have ended during the call.
            return attempt

        opening = self._submit(self.runtime.starts, open_attempt)
        await self._wait(opening)
        return opening.result()

    async def _await_grant(self, attempt: Attempt, waiter: Waiter) -> Grant | None:
        """Repeat Acquire until it is granted. Return None if the session ends first."""
        second = SecondPoll(self.runtime, lambda: self._acquire_request(attempt, _POLL_SECONDS))
        try:
            return await self._repeat_acquire(attempt, waiter, second)
        finally:
            second.stop()

    async def _repeat_acquire(self, attempt: Attempt, waiter: Waiter, second: SecondPoll) -> Grant | None:
        while attempt.remaining():
            try:
                answer = await (self._poll(attempt, second) if waiter.blocked else self._try(attempt))
            except LostError:
                return None
            except RefusedError as refusal:
                if refusal.code != ALREADY_EXISTS:
                    raise
                if self._keeps_place:
                    raise LostError(f"lost the place in the queue of {attempt.name}: it was broken") from None
                waiter.queue.note_busy(self.request)
                raise self._busy() from None
            if granted := answer.get("granted"):
                attempt.note_grant(answer)
                if not attempt.remaining():  # The answer is old.
                    return None
                waiter.queue.note_granted(self.request)
                return Grant(self.runtime, attempt, granted, self._interrupted, self.reporter)
            waiter.queue.note_waiting(waiter)
            self.reporter.waiting()
            if self._error_if_blocked or now() >= self.deadline:
                raise self._busy()
        return None

    async def _try(self, attempt: Attempt) -> JSON:
        pool = self.runtime.tries
        answer = self._submit(pool, lambda since: self._call_acquire(pool, attempt, _TRY_SECONDS, since))
        await self._wait(answer)
        return answer.result()

    async def _poll(self, attempt: Attempt, second: SecondPoll) -> JSON:
        pool = self.runtime.polls
        in_time: Future[bool] = Future()  # Whether the call has got a thread before the deadline.

        def poll(since: float) -> JSON:
            in_time.set(True)
            seconds = _SHARED_POLL_SECONDS if pool.load() > 1 else _POLL_SECONDS
            return self._call_acquire(pool, attempt, seconds, since) if in_time.result() else {}

        second.note_first_poll()
        answer = self._submit(pool, poll)
        await self._wait(answer, second.granted, until=self.deadline)
        in_time.set(False)
        if not in_time.result() and not second.granted.done():
            return await self._try(attempt)
        await self._wait(answer, second.granted)
        return second.granted.result() if second.granted.done() else answer.result()

    def _acquire_request(self, attempt: Attempt, seconds: float) -> JSON:
        options = self.runtime.options
        takes = max(0, min(seconds, self.deadline - now(), options.ttl / 2))
        return {
            **attempt.fields,
            **self.request.details(),
            "identity": options.identity or f"{socket.gethostname()}/{os.getpid()}",
            "keep_place": self._keeps_place,
            "wait_ms": math.ceil(takes * 1000),
        }

    def _call_acquire(self, pool: Pool, attempt: Attempt, seconds: float, since: float) -> JSON:
        request = self._acquire_request(attempt, seconds)
        takes = request["wait_ms"] / 1000 + _LOAD_SECONDS * min(pool.load(), 1)
        answer = attempt.call(pool, "sessions/acquire", request, self.runtime.options.timeout, since, takes)
        for warning in answer.get("warnings", ()):
            self.runtime.warnings.from_member(warning)
        return answer

    def _submit(self, pool: Pool, call: Callable[[float], T]) -> Future[T]:
        """Make a call on a thread of the pool, unless the wait has ended by then."""

        def job(since: float) -> T:
            if self._dismissed.done() or self.ended.done():
                raise ClosedError("the wait has ended")
            try:
                return call(since)
            except UnavailableError as error:
                if self._outlasts(error) and (outage := self.runtime.transport.outage):
                    self.runtime.warnings.waiting_through(outage, self.request.name, error)
                raise

        return pool.submit(job)

    async def _wait(self, *futures: Future[Any], until: float = math.inf) -> None:
        """Wait like first. Raise once it is dismissed, and if an outage or a refused login outlasts the deadline."""
        while True:
            recheck = max(self.deadline, now() + RETRY_SECONDS)
            await first(self._dismissed, *futures, until=min(until, recheck))
            if self._dismissed.done():
                raise ClosedError("the client is closed")
            if not time_left(futures, until):
                return
            if outage := self._final_outage():
                raise outage.error()
            refusal = self.runtime.transport.password_grace.refusal_since(self._began)
            if refusal and now() >= self.deadline:
                raise refusal

    def _final_outage(self) -> Outage | None:
        """Return the outage that ends an overdue wait, if there is one.

        A short wait must still get a free lock while the members elect a leader. So it has half of the client's
        timeout, and a single try has all of it.
        """
        outage = self.runtime.transport.outage
        if not outage or outage.last < self._began or now() < self.deadline:
            return None
        if self._through_outages and outage.total:
            return outage
        if self.request.wait == 0 or now() < self._began + self.runtime.options.timeout / 2:
            return None
        return outage if now() >= outage.first + _FAILOVER_SECONDS else None

    def _outlasts(self, error: UnavailableError) -> bool:
        """Report whether the wait goes on after this error. Waiting does not mend a certificate."""
        return self._through_outages and now() < self.deadline and not is_certificate_failure(error.__cause__)

    def _discard_attempt(self) -> Attempt | None:
        attempt, self._attempt = self._attempt, None
        if attempt:
            attempt.discard()
            self.ended.unsubscribe(attempt.discard)
        return attempt

    def _busy(self) -> Error:
        return self._error_if_blocked or BusyError(f"{self.request.name} is held by others")
