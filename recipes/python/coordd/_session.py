"""A session of coord.v1, and the hold that it carries.

Each acquisition has a session of its own. So whatever a failed call has left in the store ends with that session.
"""

from __future__ import annotations

import math
import os
import threading
from collections.abc import Callable
from contextlib import suppress

from ._callbacks import check_callback, check_result
from ._errors import ClosedError, Error, LostError, RefusedError, UnavailableError
from ._transport import ABORTED, JSON, Transport, now

_RETRY_SECONDS = 0.2


class Session:
    """Renews a lease on a thread of its own, and knows by the local clock how long the lease certainly lasts."""

    def __init__(self, transport: Transport, name: str, ttl: int, timeout: float) -> None:
        self.name = name
        self.token = ""  # of the hold, once it is granted
        self.release_asked = threading.Event()
        self.interrupted = False  # the work must stop, but the session lasts until it has
        self.closed = False  # the work has ended
        self._released = False  # the callbacks of on_stop too, and so the renewals
        self._watchers: list[threading.Thread] = []
        self._transport = transport
        self._timeout = timeout
        self._pid = os.getpid()
        self._changed = threading.Condition()  # guards _deadline and _lost
        self._lost = ""  # why; final
        self._failure = ""  # of the last renewal
        answer, sent = transport.begin("sessions/open", {"ttl_seconds": ttl}, timeout)
        self.id: str = answer["session"]
        self._validity: float = answer["valid_for_ms"] / 1000
        self._deadline = sent + self._validity
        threading.Thread(target=self._keep_alive, name=f"coordd {name}", daemon=True).start()

    def remaining(self) -> float:
        """Return the seconds of validity. A session that was invalid for a moment stays so."""
        if self._inherited():
            return 0
        with self._changed:
            left = self._deadline - now()
            if left <= 0:
                self.lose("it was not renewed in time" + self._failure)
            return 0 if self._lost or self._released else left

    def lose(self, why: str) -> None:
        with self._changed:
            self._lost = self._lost or why
            self._changed.notify_all()

    def interrupt(self) -> None:
        if self._inherited():
            return
        with self._changed:
            self.interrupted = True
            self._changed.notify_all()

    def loss(self) -> LostError | None:
        if self._inherited():
            return LostError(f"{self.name} is held by the parent of this process")
        return None if self.remaining() else LostError(f"lost {self.name}: {self._lost}")

    def wait(self, seconds: float, *, interruptible: bool) -> None:
        """Sleep while the session is valid. If interruptible, only while the work may go on."""
        if self._inherited():
            return
        end = now() + seconds
        with self._changed:
            while (left := min(end - now(), self.remaining())) > 0:
                if interruptible and (self.interrupted or self.closed):
                    return
                self._changed.wait(min(left, 1))  # its clock stands still while the machine is suspended

    def on_stop(self, callback: Callable[[], object]) -> None:
        def watch() -> None:
            self.wait(math.inf, interruptible=True)
            if self.interrupted or self.loss():
                check_result("the callback of on_stop", callback())

        watcher = threading.Thread(target=watch, name=f"coordd {self.name} on_stop", daemon=True)
        watcher.start()
        self._watchers.append(watcher)

    def call(self, method: str, request: JSON, takes: float = 0, *, insist: bool = False) -> JSON:
        """Make a call that needs the session or its hold. With insist, it tries for as long as the session is valid."""
        timeout = max(self._timeout, self.remaining()) if insist else self._timeout
        try:
            return self._transport.call(method, request, timeout, takes)[0]
        except RefusedError as refusal:
            if refusal.code != ABORTED:
                raise
            self.lose(str(refusal))
            raise LostError(f"lost {self.name}: {refusal}") from None

    def close(self, *, confirm: bool = False) -> LostError | None:
        """Release what the session has, and return the loss of a hold that has not lasted until now.

        With confirm, the cluster is asked whether the hold was broken since the last renewal. If no member answers,
        a thread keeps trying.
        """
        if self._inherited():
            return None
        loss, end = self.loss(), now() + min(self._timeout, self.remaining())
        try:
            if confirm and not loss and (why := self._renew(end - now())):
                self.lose(why)
                loss = self.loss()
            with self._changed:
                self.closed = True
                self._changed.notify_all()
            for watcher in self._watchers:  # a callback stops the work, so the release waits for it
                watcher.join()
        finally:
            with self._changed:
                self.closed = self._released = True
                self._changed.notify_all()
            if not self._revoke(max(end - now(), 1)):
                threading.Thread(target=self._revoke_later, name=f"coordd {self.name} release", daemon=True).start()
        return loss

    def _revoke(self, timeout: float) -> bool:
        """End the session in the cluster. Return whether a member has answered."""
        try:
            self._transport.call("sessions/close", {"session": self.id}, timeout)
        except Error as error:
            return not isinstance(error, UnavailableError)
        return True

    def _revoke_later(self) -> None:
        """After an outage, a cluster gives each lease its TTL again. So it would keep the lock, or even grant it."""
        with suppress(OSError, ValueError):  # the credentials are gone
            while not self._transport.closed and not self._revoke(self._timeout):
                pass

    def _inherited(self) -> bool:
        """Report whether this is a fork. It hears of no renewal or release, and may find _changed locked for ever."""
        return self._pid != os.getpid()

    def _keep_alive(self) -> None:
        while True:
            self.wait(max(self.remaining() - self._validity * 2 / 3, _RETRY_SECONDS), interruptible=False)
            if not (left := self.remaining()):
                return
            if why := self._renew(left):
                self.lose(why)

    def _renew(self, timeout: float) -> str:
        """Renew the lease. If the cluster says that the session or its hold has ended, return why."""
        holds = [{"token": self.token, "name": self.name}] if self.token else []
        try:
            answer, sent = self._transport.call("sessions/renew", {"session": self.id, "holds": holds}, timeout)
        except Error as error:
            self._failure = f": {error}"
            return str(error) if isinstance(error, RefusedError) and error.code == ABORTED else ""
        self._failure = ""
        with self._changed:
            if self.remaining():
                self._deadline = max(self._deadline, sent + answer["valid_for_ms"] / 1000)
        if answer.get("release_asked"):
            self.release_asked.set()
        return "it was broken" if answer.get("lost") else ""


class Hold:
    """What a block of Client.lock, semaphore or lead holds. Any thread may use it.

    It has the attributes token, sort_key, slot_tokens and release_asked.
    """

    def __init__(self, session: Session, granted: JSON) -> None:
        self._session = session
        self.token: str = granted["token"]
        """The fencing token. Send it with each write."""
        self.sort_key: str = granted["sort_key"]
        """41 characters that sort in the order of the grants, for a column of a database."""
        self.slot_tokens: tuple[str, ...] = tuple(granted.get("slot_tokens", ()))
        """For a semaphore, the token of each slot that is held, but at most the first 64."""
        self.release_asked: threading.Event = session.release_asked
        """Is set when somebody asks for a release. The holder decides."""

    @property
    def valid(self) -> bool:
        """Whether the work may go on. It reads the clock, so it is also right just after a pause of the process."""
        return self._session.remaining() > 0 and not (self._session.interrupted or self._session.closed)

    def check(self) -> None:
        """Raise LostError or ClosedError if the work must stop."""
        if self._session.closed:
            raise ClosedError(f"{self._session.name} was released")
        if loss := self._session.loss():
            raise loss
        if self._session.interrupted:
            raise ClosedError("the client is closed")

    def sleep(self, seconds: float = math.inf) -> None:
        """Sleep, and raise like check as soon as the work must stop."""
        self._session.wait(seconds, interruptible=True)
        self.check()

    def on_stop(self, callback: Callable[[], object]) -> None:
        """Call a function once, on another thread, if the work must stop. It is for work that cannot check.

        The end of the block waits for the function, and only then releases the hold.
        """
        check_callback("the callback of on_stop", callback, arguments=0)
        if self._session.closed:
            raise ClosedError(f"{self._session.name} was released")
        self._session.on_stop(callback)
