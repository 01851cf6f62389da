"""An attempt of coord.v1: a place in a cluster's queue, and then the hold."""

import uuid

from ._answers import ABORTED, INVALID_ARGUMENT, JSON, PERMISSION_DENIED, RESOURCE_EXHAUSTED, is_wrong_password
from ._clock import now
from ._errors import Error, LostError, RefusedError
from ._future import Future
from ._pool import Pool
from ._request import Request
from ._runtime import Runtime
from ._scheduler import first
from ._session import RETRY_SECONDS, Claim, Session

_MAX_RETRY_SECONDS = 3


class Attempt(Claim):
    """Any thread may use it. It must end with close or discard."""

    session: Session  # join or open sets it.

    def __init__(self, runtime: Runtime, request: Request) -> None:
        super().__init__(request.name)
        self.closed: Future[None] = Future()
        self.needs_new_session = False  # Its first call was refused, and the idle session may be the cause.
        self.release_reports = False  # The answer to its release will say whether the hold has lasted.
        self._runtime = runtime
        self._field = request.field
        self._max_hold = request.max_hold
        self._revision = ""  # That of the grant.
        self._discarded: Future[None] = Future()
        self._has_entered = False  # The cluster has answered that it waits or holds.
        self._released = False

    def join(self) -> bool:
        """Begin in an open session, and report whether one had room."""
        session = self._runtime.sessions.join(self)
        if session:
            self._begin(session)
        return session is not None

    def open(self, since: float) -> None:
        """Begin in a new session, with a blocking call."""
        self._begin(self._runtime.sessions.open(self, since))

    def note_grant(self, answer: JSON) -> None:
        self.release_reports = answer.get("release_reports", False)
        self._revision = answer["granted"].get("create_revision", "")
        self.token = answer["granted"]["token"]
        self.expires = now() + self._max_hold

    def remaining(self) -> float:
        """Return the seconds of validity."""
        if self.lost.done() or self._discarded.done():
            return 0

        left = min(self.session.remaining(), self.expires - now())
        if now() >= self.expires:
            self.lost.set(f"it was held for longer than max_hold ({self._max_hold:g} s)")
            return 0
        return left

    def loss(self) -> LostError | None:
        if self._runtime.scheduler.inherited():
            return LostError(f"{self.name} is held by the parent of this process")
        if self.remaining() or not self.lost.done():
            return None
        return LostError(f"lost {self.name}: {self.lost.result()}")

    def call(self, pool: Pool, method: str, request: JSON, timeout: float, since: float, takes: float = 0) -> JSON:
        """Make a blocking call that needs the session or the hold."""
        try:
            answer = pool.call(method, request, timeout, since, takes)[0]
        except RefusedError as refusal:
            self.needs_new_session = self._may_blame_session(refusal)
            if refusal.code != ABORTED and not self.needs_new_session:
                raise
            self.session.suspect = True
            self.lost.set(str(refusal))
            raise LostError(f"lost {self.name}: {refusal}") from None
        self._has_entered = True
        return answer

    def close(self, pool: Pool, timeout: float, since: float) -> bool:
        """End the attempt with a blocking call, and report success. If the call fails, the scheduler keeps trying."""
        try:
            if not self.session.shared:
                return self.session.close(pool, timeout, since)
            self._release(pool, timeout, since)
            return self._released
        finally:
            self.discard()

    def release_and_check(self, pool: Pool, timeout: float, since: float) -> bool:
        """End a hold like close, and raise LostError if the cluster says that it has not lasted until now."""
        self.is_releasing = True
        try:
            answer = pool.call("sessions/release", self.fields, timeout, since)[0]
        except RefusedError as refusal:
            if refusal.code == ABORTED:
                self.session.suspect = True
                raise LostError(f"lost {self.name}: {refusal}") from None
            return False
        except (Error, OSError, TypeError, ValueError):
            return False
        else:
            self._note_release(answer)
            return True
        finally:
            self.discard()

    def discard(self) -> None:
        """End the attempt in the background."""
        self._discarded.set(None)

    def _begin(self, session: Session) -> None:
        self.session = session
        self.fields = {"session": session.id, "attempt": uuid.uuid4().hex, self._field: self.name}
        self._runtime.scheduler.spawn(self._run)

    def _may_blame_session(self, refusal: RefusedError) -> bool:
        """An idle session may have ended, and its keys may be over a limit or have lost their permission."""
        is_first_use = self.follows_idle_time and not self._has_entered
        return is_first_use and refusal.code in (ABORTED, PERMISSION_DENIED, RESOURCE_EXHAUSTED)

    def _note_release(self, answer: JSON) -> None:
        """Take the answer to the release of a hold, and raise LostError if the hold had ended before."""
        self._released = True
        self.closed.set(None)

        if "held_revision" in answer:
            has_lasted = self.is_gone_for_good = answer["held_revision"] == self._revision
        else:  # Without a record, a repeated release looks like a loss. That is the safe side.
            has_lasted = answer.get("released", False)
        if not has_lasted:
            raise LostError(f"lost {self.name}: it was broken")

    def _release(self, pool: Pool, timeout: float, since: float) -> None:
        try:
            pool.call("sessions/release", self.fields, timeout, since)
            self._released = True
        except RefusedError as refusal:
            # A bad or forbidden name has no place to give up.
            is_bad_name = refusal.code in (INVALID_ARGUMENT, PERMISSION_DENIED) and not is_wrong_password(refusal)
            if is_bad_name and not self._has_entered:
                self._released = True
        except (Error, OSError, TypeError, ValueError):
            pass
        self.closed.set(None)

    async def _run(self) -> None:
        await first(self._discarded)
        self._runtime.sessions.detach(self.session, self)
        self._runtime.leader_search.note_attempt()
        pool, timeout, pause = self._runtime.cleanups, self._runtime.options.timeout, RETRY_SECONDS
        # While others keep the session alive, nothing expires. So even the refused release of a place is repeated.
        while not self._released and not self.session.discarded.done():
            await first(pool.submit(lambda since: self._release(pool, timeout, since)))
            await first(self.session.discarded, until=now() + pause)
            pause = min(pause * 2, _MAX_RETRY_SECONDS)
        await first(self.closed, self.session.closed)
        self.closed.set(None)
