"""The logic of a hold, from its grant to its release."""

from __future__ import annotations

import math
import time
from dataclasses import dataclass
from datetime import datetime, timezone
from typing import Any

from ._answers import JSON
from ._attempt import Attempt
from ._clock import now
from ._errors import ClosedError, Error, LostError, RefusedError, UnavailableError
from ._events import Reporter
from ._future import Future
from ._runtime import Runtime
from ._scheduler import first
from ._session import RETRY_SECONDS
from ._statement import Statement

_STATEMENT_POLL_SECONDS = 0.5


def format_scheduled(scheduled: datetime) -> str:
    if scheduled.utcoffset() is None:
        raise ValueError("scheduled needs a time zone, so that all hosts mean the same time")
    return scheduled.astimezone(timezone.utc).isoformat()


@dataclass(frozen=True)
class _Finish:
    """The end of the work."""

    loss: LostError | None  # A lease or a max_hold that runs out after this moment is no loss.


class Grant:
    """What Hold and AsyncHold are made of. Any thread may use it.

    The holder only says that its work has ended. A task of the scheduler then releases the hold, so nothing that
    interrupts the holder can leave a release half done.
    """

    def __init__(
        self, runtime: Runtime, attempt: Attempt, granted: JSON, interrupted: Future[None], reporter: Reporter
    ) -> None:
        self.attempt = attempt
        self.granted = granted
        self.pool = runtime.releases
        self.inherited = runtime.scheduler.inherited
        self.finished: Future[_Finish] = Future()
        self.scheduler = scheduler = runtime.scheduler
        self.released: Future[None] = scheduler.fail_if_broken(Future(), LostError)  # It fails if the hold was lost.
        # Each of these ends the validity.
        self.stops: tuple[Future[Any], ...] = (attempt.lost, interrupted, self.finished, scheduler.broken)
        self.background: list[Future[None]] = []  # Work on other threads, which needs the hold after the finish too.
        self._interrupted = interrupted
        self._reporter = reporter
        self.timeout = runtime.options.timeout
        self._password_grace = runtime.transport.password_grace

    def interruption(self) -> Error | None:
        """Return why the work must stop before its end, if it must."""
        return self.attempt.loss() or (ClosedError("the client is closed") if self._interrupted.done() else None)

    def valid(self) -> bool:
        return not self.interruption() and not self.finished.done()

    def check(self) -> None:
        self.check_held()
        if interruption := self.interruption():
            raise interruption

    def check_held(self) -> None:
        """Raise if the hold is lost or released. Work that was only told to stop, as by a shutdown, still has it."""
        loss = self.attempt.loss()
        if self.finished.done():
            raise ClosedError(f"{self.attempt.name} was released")
        if loss:
            raise loss

    def finish(self) -> bool:
        """Say that the work has ended. Report whether this call has begun the release."""
        own = _Finish(self.attempt.loss())
        if not self.interruption():  # The work has ended in time, and no callback of on_stop continues it.
            self.attempt.expires = math.inf

        self.finished.set(own)
        return self.finished.result() is own and not self.inherited()

    def release_without_threads(self) -> None:
        """Release with a blocking call. Python closes suspended generators after it has stopped all other threads."""
        self.attempt.close(self.pool, min(self.timeout, self.attempt.remaining()), now())

    def begin_run(self, scheduled: str) -> Future[JSON]:
        """Ask whether the job is due."""
        answer = self.pool.submit(lambda since: self._call_run("sessions/beginrun", scheduled, self.timeout, since))
        return self.scheduler.fail_if_broken(answer)

    def finish_run(self, scheduled: str, *, succeeded: bool) -> Future[None]:
        """Record the run of the job. The release waits for that, or the job would run again."""
        self.check()
        self.attempt.expires = math.inf  # The job has ended in time.

        recorded = self.pool.submit(lambda since: self._record_run(scheduled, since, succeeded=succeeded))
        self.background.append(recorded)
        return self.scheduler.fail_if_broken(recorded, LostError)

    async def supervise(self, statement: Statement | None) -> None:
        """Release the hold when its work or its with statement has ended, or when it has exceeded its max_hold."""
        attempt = self.attempt
        while not self.finished.done() and not attempt.loss():
            await self._await_finish(statement, attempt.lost, until=attempt.expires)

        loss = self.finished.result().loss if self.finished.done() else attempt.loss()
        if loss:
            self._reporter.ended(loss)

        # The grace period counts from now if the process was paused, because the work is only told now.
        limit = max(attempt.expires, now()) + attempt.session.grace
        while not self.finished.done() and now() < limit:
            await self._await_finish(statement, until=limit)
        for work in self.background:
            await first(work, until=limit)

        await self._release(loss)

    async def _await_finish(self, statement: Statement | None, *others: Future[Any], until: float) -> None:
        """Wait like first, for the finish too. It may return early."""
        if statement:
            until = min(until, now() + _STATEMENT_POLL_SECONDS)
            if statement.has_ended():
                self.finish()
        await first(self.finished, *others, until=until)

    async def _release(self, loss: LostError | None) -> None:
        closing = self.pool.submit(lambda since: self._close(loss, since))
        await first(closing)
        try:
            closing.result()
        except Exception as error:
            self._reporter.ended(error if isinstance(error, LostError) else None)
            self.released.fail(error)
        else:
            self._reporter.ended(None)
            self.released.set(None)

    def _close(self, loss: LostError | None, since: float) -> None:
        """End the attempt with blocking calls, and raise LostError unless the hold has lasted.

        Only the cluster knows whether it was broken since the last renewal. While it has members of an earlier release,
        that takes a call of its own.
        """
        attempt = self.attempt
        timeout = 0 if loss else min(self.timeout, attempt.session.remaining())
        if timeout > 0 and attempt.release_reports:
            closed = attempt.release_and_check(self.pool, timeout + 1, since)
        else:
            try:
                if timeout > 0 and attempt.session.renew(self.pool, timeout, since, only=attempt):
                    loss = attempt.loss()
            finally:
                closed = attempt.close(self.pool, timeout + 1, since)  # A failed confirmation has used the timeout up.

        if not closed:
            self._reporter.log(
                f"the cluster has not confirmed the release of {attempt.name}: "
                "others may have to wait until its lease ends"
            )
        if loss:
            raise loss

    def _record_run(self, scheduled: str, since: float, *, succeeded: bool) -> None:
        """It tries for as long as the session is valid."""
        timeout = max(self.timeout, self.attempt.remaining())
        try:
            self._call_run("sessions/finishrun", scheduled, timeout, since, succeeded=succeeded)
        except UnavailableError as error:  # This error would look as if the job had not begun.
            name = self.attempt.name
            raise LostError(f"lost {name}: the job has run, but that may not be recorded: {error}") from None

    def _call_run(self, method: str, scheduled: str, timeout: float, since: float, **result: bool) -> JSON:
        run = {"token": self.attempt.token, "name": self.attempt.name, "scheduled": scheduled, **result}
        while True:
            try:
                return self.attempt.call(self.pool, method, run, timeout, since)
            except RefusedError as refusal:
                if not self._password_grace.may_pass(refusal):
                    raise
            time.sleep(RETRY_SECONDS)
            if interruption := self.interruption():
                raise interruption


class BaseHold:
    """What Hold and AsyncHold have in common."""

    def __init__(self, grant: Grant) -> None:
        self._grant = grant
        self.token: str = grant.granted["token"]
        """The fencing token. Send it with each write."""
        self.sort_key: str = grant.granted["sort_key"]
        """41 characters that sort in the order of the grants, for a column of a database."""
        self.slot_tokens: tuple[str, ...] = tuple(grant.granted.get("slot_tokens", ()))
        """For a semaphore, the token of each slot that is held, but at most the first 64."""

    @property
    def valid(self) -> bool:
        """Whether the work may go on. It reads the clock, so it is also right just after a pause of the process."""
        return self._grant.valid()

    def check(self) -> None:
        """Raise LostError or ClosedError if the work must stop."""
        self._grant.check()
