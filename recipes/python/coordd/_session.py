"""The sessions of coord.v1.

An acquisition usually has a session to itself, so whatever a failed call has left in the store ends with that
session. But a busy machine cannot renew a thousand sessions in time. So a client that has many shares the further ones.

A session that is not shared is idle if the cluster has recorded the release of each of its claims. It holds nothing,
and no late call can change that. It is never renewed: it ends when its renewal is due.

Until then it serves the next claim, whatever its name. Each released claim leaves a key on the lease, so a session
takes a limited number of claims, and the cluster renews it only while the user may write all of their names.
"""

from __future__ import annotations

import math
import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, TypeVar

from ._answers import ABORTED, JSON
from ._clock import now
from ._errors import Error, RefusedError, UnavailableError
from ._future import Future
from ._pool import Pool
from ._scheduler import BROKEN, first
from ._standby import Standby

if TYPE_CHECKING:
    from ._runtime import Runtime

T = TypeVar("T")

_Call = Callable[[str, JSON, float, float], tuple[JSON, float]]  # Like Transport.call.

RETRY_SECONDS = 0.2
_RENEW_WHEN_LEFT = 2 / 3  # This is a part of the validity.
_OVERDUE_WHEN_LEFT = 0.6  # So is this.
_MAX_GRACE_SECONDS = 1
_MAX_UNSHARED_SESSIONS = 16
_MAX_CLAIMS = 32  # A member checks the holds of a renewal one after another.
_MAX_CLAIMS_EVER = 64  # Each leaves a key until the session ends.


class Notice(Future[T]):
    """A future that the Standby can complete, although its subscribers must not run on that thread."""

    def set_quietly(self, value: T) -> None:
        """Make it done. The subscribers are called by a later set."""
        if not self.done():
            self._outcomes.append((value,))


@dataclass(eq=False)
class Claim:
    """A wait or hold, as its session knows it."""

    name: str
    fields: JSON = field(default_factory=dict)  # They name it in calls to the cluster.
    token: str = ""  # It is set at the grant.
    expires: float = math.inf  # The hold is lost at this time, because of max_hold.
    follows_idle_time: bool = False  # It has got an idle session, which the cluster may have ended unnoticed.
    is_releasing: bool = False  # From now on, only the answer to its release tells whether it was lost.
    is_gone_for_good: bool = False  # The cluster has recorded its release.
    lost: Notice[str] = field(default_factory=Notice)  # Its value says why.
    release_asked: Notice[None] = field(default_factory=Notice)


class Session:
    """Keeps a lease alive, and knows by the local clock how long it certainly lasts.

    Any thread may use it, but the Standby only its attributes, holds, is_overdue and renew_quietly.
    """

    def __init__(self, runtime: Runtime, since: float, *, shared: bool) -> None:
        """Open a session with a blocking call."""
        options = runtime.options
        opened, sent = runtime.starts.call("sessions/open", {"ttl_seconds": options.ttl}, options.timeout, since)
        self.id: str = opened["session"]
        self.shared = shared
        self.grace = min(options.ttl / 10, _MAX_GRACE_SECONDS)  # Holders have this long to stop before the lease ends.
        self.suspect = False  # A call was aborted, so the session may have ended.
        self.claims: set[Claim] = set()  # Only Sessions changes claims, claims_ever and may_idle.
        self.claims_ever = 0
        self.may_idle = not shared
        self.discarded: Future[None] = Future()  # Setting it closes the session in the background.
        self.closed: Future[None] = Future()  # The cluster was told of the end, or has not answered the first call.
        self._runtime = runtime
        self._lost: Notice[str] = Notice()
        self._unannounced: dict[Notice[Any], object] = {}  # The subscribers of these have yet to be called.
        self._revoked = False
        self._failure = ""  # That of the last renewal.
        self._validity = self._validity_of(opened)
        self.deadline: float = sent + self._validity  # Only a renewal that ends before it can move it.
        runtime.scheduler.spawn(self._run)

    def has_room(self) -> bool:
        full = len(self.claims) >= _MAX_CLAIMS or self.claims_ever >= _MAX_CLAIMS_EVER
        is_taken = bool(self.claims) and not self.shared
        if full or is_taken:
            return False
        return not self.suspect and self.remaining() > self._validity / 2

    def holds(self) -> bool:
        """Report whether a claim is granted and not lost."""
        return any(claim.token and not claim.lost.done() for claim in self.claims.copy())

    def is_overdue(self) -> bool:
        """Report whether it is valid, but the scheduler should have renewed it by now."""
        return 0 < self._remaining_quietly() < self._validity * _OVERDUE_WHEN_LEFT

    def remaining(self) -> float:
        """Return the seconds of validity. A session that was invalid for a moment stays so."""
        left = self._remaining_quietly()
        self._announce()
        return left

    def renew(self, pool: Pool, timeout: float, since: float, only: Claim | None = None) -> bool:
        """Renew the lease with a blocking call. Report whether the cluster says that it or a hold has ended.

        A call for only one hold does not move the deadline, or it would put off the check of the others.
        """

        def call(method: str, request: JSON, timeout: float, takes: float) -> tuple[JSON, float]:
            return pool.call(method, request, timeout, since, takes)

        ended = self.renew_quietly(call, timeout, only)
        self._announce()
        return ended

    def renew_quietly(self, call: _Call, timeout: float, only: Claim | None = None) -> bool:
        """Renew like renew. Checks see the result at once, but nobody is woken until the next call of remaining."""
        held = [only] if only else [claim for claim in self.claims.copy() if claim.token]
        request = {"session": self.id, "holds": [{"token": claim.token, "name": claim.name} for claim in held]}
        takes = self._validity / 4 * len(held[1:]) / _MAX_CLAIMS  # This leaves time to try another member.
        try:
            answer, sent = call("sessions/renew", request, timeout, takes)
        except Error as error:
            self._failure = f": {error}"
            if aborted := isinstance(error, RefusedError) and error.code == ABORTED:
                self._lose(str(error))
            return aborted
        self._failure = ""

        lost, asked = answer.get("lost", ()), {hold["token"] for hold in answer.get("release_asked", ())}
        for claim in held:
            if claim.is_releasing:
                continue
            expired = not only and now() >= claim.expires  # Then the client itself may have released it.
            if claim.token in lost and not expired:
                self._note(claim.lost, "it was broken")
            if claim.token in asked:
                self._note(claim.release_asked, None)
        if not only and self._remaining_quietly():
            self.deadline = max(self.deadline, sent + self._validity_of(answer))
        return bool(lost)

    def close(self, pool: Pool, timeout: float, since: float) -> bool:
        """End the session with a blocking call, and report success. If no member answers, the scheduler tries on."""
        confirmed = False
        try:
            pool.call("sessions/close", {"session": self.id}, timeout, since)
            confirmed = self._revoked = True
        except UnavailableError:
            pass
        except RefusedError as refusal:  # Unless a new password comes, the lease must expire.
            self._revoked = not self._runtime.transport.password_grace.may_pass(refusal)
        except (OSError, ValueError):  # The credentials are gone.
            self._revoked = True
        finally:
            self.discarded.set(None)
        self.closed.set(None)
        return confirmed

    def _validity_of(self, answer: JSON) -> float:
        return float(answer["valid_for_ms"]) / 1000 - self.grace

    def _remaining_quietly(self) -> float:
        if self._runtime.scheduler.inherited() or self.discarded.done():
            return 0
        if self._runtime.scheduler.broken.done():
            self._lose(BROKEN)
        left = self.deadline - now()
        if left > 0 and not self._lost.done():
            return left
        self._lose("it was not renewed in time" + self._failure)
        return 0

    def _lose(self, why: str) -> None:
        """Note in all claims that the session has ended. The first reason stays."""
        self._note(self._lost, why)
        for claim in self.claims.copy():
            self._note(claim.lost, self._lost.result())

    def _note(self, notice: Notice[T], value: T) -> None:
        self._unannounced.setdefault(notice, value)
        notice.set_quietly(value)

    def _announce(self) -> None:
        """Wake those who wait for what was noted. If an exception interrupts this, the next call finishes it."""
        for notice, value in self._unannounced.copy().items():
            notice.set(value)
            self._unannounced.pop(notice, None)

    async def _run(self) -> None:
        await self._keep_alive()
        self._runtime.sessions.end_if_idle(self)
        await first(self.discarded)
        await self._revoke()

    async def _keep_alive(self) -> None:
        while left := self.remaining():
            pause = min(max(left - self._validity * _RENEW_WHEN_LEFT, RETRY_SECONDS), left)
            await first(self._lost, self.discarded, until=now() + pause)
            self._runtime.sessions.end_if_idle(self)
            if self.remaining():
                renewal = self._runtime.renewals.submit(self._renew_if_valid)
                await first(renewal, self._lost, self.discarded, until=self.deadline)

    def _renew_if_valid(self, _since: float) -> None:
        if left := self.remaining():
            self.renew(self._runtime.renewals, left, now())

    async def _revoke(self) -> None:
        """After an outage, a cluster gives each lease its TTL again. So it would keep the lock, or even grant it."""
        pool, timeout = self._runtime.cleanups, self._runtime.options.timeout
        while not self._revoked and not (self.closed.done() and self._runtime.transport.closed):
            await first(pool.submit(lambda since: self.close(pool, timeout, since)))
            if self.may_idle and not self.claims:  # It holds nothing, so it may as well expire.
                return
            await first(until=now() + RETRY_SECONDS)


class Sessions:
    """The sessions of a runtime. No thread of the application takes its lock."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._lock = threading.Lock()
        self._open: set[Session] = set()
        self._keeps_idle = True
        self._closed: Future[None] = Future()
        self._standby = Standby(runtime) if runtime.scheduler.green else None

    def all(self) -> list[Session]:
        """Return the open sessions. It takes no lock, so the Standby may call it."""
        return list(self._open.copy())

    def join(self, claim: Claim) -> Session | None:
        """Give a claim to an open session, if one has room."""
        with self._lock:
            for session in self._open:
                if session.has_room():
                    claim.follows_idle_time = not session.claims
                    return self._add(session, claim)
        return None

    def open(self, claim: Claim, since: float) -> Session:
        """Open a session for a claim, with a blocking call."""
        session = Session(self._runtime, since, shared=len(self._open) >= _MAX_UNSHARED_SESSIONS)
        with self._lock:
            self._open.add(session)
            if self._standby:
                self._standby.start()
            return self._add(session, claim)

    def detach(self, session: Session, claim: Claim) -> None:
        """Remove a claim. After the last one, the session becomes idle or ends."""
        with self._lock:
            session.claims.remove(claim)
            if not claim.is_gone_for_good:
                session.may_idle = False

            is_reusable = self._keeps_idle and session.may_idle and session.has_room()
            if not is_reusable:
                self._end_if_idle(session)

    def end_if_idle(self, session: Session) -> None:
        with self._lock:
            self._end_if_idle(session)

    def close(self) -> Future[None]:
        """End the idle sessions, and keep none from now on. The result is done when each has had one try."""
        was_open, self._keeps_idle = self._keeps_idle, False
        if not was_open:
            return self._closed

        if any(not session.claims for session in self.all()):
            self._runtime.scheduler.spawn(self._end_all_idle)
        else:
            self._closed.set(None)
        return self._closed

    async def _end_all_idle(self) -> None:
        sessions = self.all()
        for session in sessions:
            self.end_if_idle(session)

        for session in sessions:
            if session.discarded.done():
                await first(session.closed)
        self._closed.set(None)

    def _end_if_idle(self, session: Session) -> None:
        if session in self._open and not session.claims:
            self._open.remove(session)
            session.discarded.set(None)

    def _add(self, session: Session, claim: Claim) -> Session:
        session.claims.add(claim)
        session.claims_ever += 1
        return session
