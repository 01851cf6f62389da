"""The logic of a hold, from its grant to its release."""

from __future__ import annotations

import time
from collections.abc import Callable
from datetime import datetime, timezone
from typing import Any

from ._answers import INVALID_ARGUMENT, JSON
from ._attempt import Attempt
from ._errors import ClosedError, Error, LostError, RefusedError, UnavailableError
from ._future import Future
from ._runtime import Runtime
from ._session import RETRY_SECONDS
from ._warnings import warn_of_unconfirmed_release


def format_scheduled(scheduled: datetime) -> str:
    if scheduled.utcoffset() is None:
        raise ValueError("scheduled needs a time zone, so that all hosts mean the same time")
    return scheduled.astimezone(timezone.utc).isoformat()


class Grant:
    """What Hold and AsyncHold are made of.

    The methods with the argument since block. Hold calls them on the caller's thread, which also works while the
    interpreter exits. AsyncHold submits them to pool.
    """

    def __init__(self, runtime: Runtime, attempt: Attempt, granted: JSON, interrupted: Future[None]) -> None:
        self.attempt = attempt
        self.granted = granted
        self.pool = runtime.releases
        self.inherited = runtime.scheduler.inherited
        self.finished: Future[None] = Future()  # The work has ended.
        self.stops: tuple[Future[Any], ...] = (attempt.lost, interrupted, self.finished)  # Each one ends the validity.
        self._interrupted = interrupted
        self._timeout = runtime.options.timeout
        self._password_grace = runtime.transport.password_grace

    def interruption(self) -> Error | None:
        """Return why the work must stop before its end, if it must."""
        return self.attempt.loss() or (ClosedError("the client is closed") if self._interrupted.done() else None)

    def valid(self) -> bool:
        return not self.interruption() and not self.finished.done()

    def check(self) -> None:
        interruption = self.interruption()
        if self.finished.done():
            raise ClosedError(f"{self.attempt.name} was released")
        if interruption:
            raise interruption

    def begin_run(self, scheduled: str, since: float) -> bool:
        """Report whether the job is due."""
        return bool(self._call_run("sessions/beginrun", scheduled, self._timeout, since).get("due"))

    def finish_run(self, scheduled: str, since: float, *, succeeded: bool) -> None:
        """Record the run of the job. It tries for as long as the session is valid."""
        self.check()
        timeout = max(self._timeout, self.attempt.remaining())
        try:
            try:
                self._call_run("sessions/finishrun", scheduled, timeout, since, succeeded=succeeded)
            except RefusedError as refusal:
                if refusal.code != INVALID_ARGUMENT:
                    raise
                self._call_run("sessions/finishrun", scheduled, timeout, since)  # Earlier releases take no result.
        except UnavailableError as error:  # This error would look as if the job had not begun.
            name = self.attempt.name
            raise LostError(f"lost {name}: the job has run, but that may not be recorded: {error}") from None

    def release(
        self, loss: LostError | None, since: float, *, confirm: bool, await_work: Callable[[], None] = lambda: None
    ) -> None:
        """Release the hold once await_work has returned. loss is what Attempt.loss has said at the end of the work.

        With confirm, raise LostError unless the hold has lasted. Only the cluster knows whether it was broken since the
        last renewal. A lease that runs out after the end of the work is no loss.
        """
        if self.inherited():
            return
        attempt = self.attempt
        timeout = 0 if loss else min(self._timeout, attempt.session.remaining())
        try:
            if confirm and timeout > 0 and attempt.session.renew(self.pool, timeout, since, only=attempt):
                loss = attempt.loss()
            self.finished.set(None)
            await_work()
        finally:
            self.finished.set(None)
            released = attempt.close(self.pool, timeout + 1, since)  # A failed confirmation has used the timeout up.
        if not released:
            warn_of_unconfirmed_release(attempt.name)
        if confirm and loss:
            raise loss

    def _call_run(self, method: str, scheduled: str, timeout: float, since: float, **result: bool) -> JSON:
        run = {"token": self.attempt.token, "name": self.attempt.name, "scheduled": scheduled, **result}
        while True:
            try:
                return self.attempt.call(self.pool, method, run, timeout, since)
            except RefusedError as refusal:
                if not self._password_grace.may_pass(refusal):
                    raise
            time.sleep(RETRY_SECONDS)
            self.check()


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
