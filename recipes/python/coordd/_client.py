"""Locks, semaphores, elections and jobs that run once."""

from __future__ import annotations

import math
import os
import socket
import ssl
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

from ._callbacks import check_callback, check_result
from ._errors import BusyError, ClosedError, Error, LostError, RefusedError, UnavailableError
from ._session import Hold, Session
from ._transport import ALREADY_EXISTS, JSON, NOT_FOUND, Access, Transport, now


class _Block(AbstractContextManager[Hold]):
    """Serves one with statement. It is no decorator: that would release the lock of a coroutine before it runs."""

    def __init__(self, manager: AbstractContextManager[Hold]) -> None:
        self._manager = manager
        self._used = threading.Lock()

    def __enter__(self) -> Hold:
        if not self._used.acquire(blocking=False):
            raise RuntimeError("each with statement needs its own call of lock, semaphore or lead")
        return self._manager.__enter__()

    def __exit__(self, *error: Any) -> bool | None:
        return self._manager.__exit__(*error)


class Client:
    """A client of one cluster. It connects on first use. Threads may share it, and so may forked processes.

    endpoints: URLs of the members, by default http://127.0.0.1:2379. A string separates them by commas or white space.
    credentials: a folder with the files endpoints, user, password and ca.pem, for what the other arguments leave out.
        It is read again for each connection and login.
    tls: has the CA of the members, and a certificate if they require one.
    ttl: seconds after which the holds of a dead or frozen program end.
    timeout: seconds for which a call tries the members before it raises UnavailableError.
    identity: what lists of holders show, by default the host and the process ID.
    """

    def __init__(
        self,
        endpoints: str | Iterable[str] | None = None,
        *,
        credentials: str | os.PathLike[str] | None = None,
        user: str | None = None,
        password: str | None = None,
        tls: ssl.SSLContext | None = None,
        ttl: int = 10,
        timeout: float = 10,
        identity: str = "",
    ) -> None:
        if ttl not in range(1, 86401):
            raise ValueError(f"ttl is {ttl!r}; give whole seconds from 1 to 86400")
        if not timeout > 0:
            raise ValueError(f"timeout is {timeout!r}; give seconds above 0")
        if endpoints is not None and not isinstance(endpoints, str):
            endpoints = ",".join(endpoints)
        access = Access(endpoints, Path(credentials).absolute() if credentials else None, user, password, tls)
        self._transport = Transport(access, member_timeout=min(ttl / 8, timeout / 4, 2))
        self._ttl = int(ttl)
        self._timeout = timeout
        self._identity = identity
        self._sessions: set[Session] = set()
        self._closed = False

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def lock(
        self, name: str, *, wait: float | None = None, shared: bool = False, reason: str = ""
    ) -> AbstractContextManager[Hold]:
        """Hold a lock for a with block. It is not reentrant.

        After wait seconds it raises BusyError; None waits for ever. If the lock has not lasted to the end of the
        block, it raises LostError there, unless the block raises another error.
        """
        if not isinstance(shared, bool):
            raise TypeError(f"shared is {shared!r}; give True or False")
        return _Block(self._hold(name, {"shared_lock" if shared else "lock": name, "reason": reason}, wait))

    def semaphore(
        self, name: str, *, limit: int = 0, weight: int = 1, wait: float | None = None, reason: str = ""
    ) -> AbstractContextManager[Hold]:
        """Hold weight slots of a semaphore, like lock. limit applies only if the semaphore has none yet."""
        return _Block(self._hold(name, {"semaphore": name, "limit": limit, "weight": weight, "reason": reason}, wait))

    def lead(
        self, name: str, value: str = "", *, wait: float | None = None, reason: str = ""
    ) -> AbstractContextManager[Hold]:
        """Lead an election, like lock. Others read value, such as an address, with leader."""
        return _Block(self._hold(name, {"election": name, "value": value, "reason": reason}, wait))

    def leader(self, name: str) -> str | None:
        """Return the value of an election's leader, or None if nobody leads."""
        try:
            return str(self._call("elections/getleader", {"name": name})["leader"].get("value", ""))
        except RefusedError as refusal:
            if refusal.code == NOT_FOUND:
                return None
            raise

    def run_once(
        self, name: str, scheduled: datetime, job: Callable[[Hold], object], *, wait: float | None = None
    ) -> bool:
        """Run job under a lock, unless it has run for the scheduled time or a later one. Return whether it ran here.

        A job that raises an Exception has run. The next caller runs it again after KeyboardInterrupt or SystemExit,
        and if the lock is lost or the client is closed before the run is recorded, even if the job has returned.
        """
        check_callback("the job", job, arguments=1)
        if scheduled.utcoffset() is None:
            raise ValueError("scheduled needs a time zone, so that all hosts mean the same time")
        with self.lock(name, wait=wait) as hold:
            run = {"token": hold.token, "name": name, "scheduled": scheduled.astimezone(timezone.utc).isoformat()}
            if not hold._session.call("sessions/beginrun", run).get("due"):
                return False

            def finish() -> None:
                hold.check()
                try:
                    hold._session.call("sessions/finishrun", run, insist=True)
                except UnavailableError as error:  # which would look as if the job had not begun
                    raise LostError(f"lost {name}: the job has run, but that may not be recorded: {error}") from None

            hold.check()
            try:
                result = job(hold)
            except Exception:
                with suppress(Error):  # the job's error matters more
                    finish()
                raise
            check_result("the job", result)
            finish()
            return True

    def verify(self, token: str, name: str) -> bool:
        """Ask the cluster whether a token holds the lock, semaphore or election of this name now."""
        try:
            return self._call("holds/verify", {"token": token, "name": name}).get("standing") == "STANDING_CURRENT"
        except RefusedError as refusal:
            if "no token of that" in str(refusal) or "malformed token" in str(refusal):
                return False
            raise

    def close(self) -> None:
        """End all waits with ClosedError, and tell holders to stop. Each keeps its hold until its block has ended.

        Any thread and signal handlers may call it.
        """
        self._closed = True
        sessions = self._sessions.copy()
        for session in sessions:
            session.interrupt()
        for session in sessions:
            if not session.token:  # _acquire sets the token before it looks for an interrupt
                session.close()
        self._transport.close()

    def _call(self, method: str, request: JSON) -> JSON:
        self._check_open()
        return self._transport.begin(method, request, self._timeout)[0]

    def _check_open(self) -> None:
        if self._closed:
            raise ClosedError("the client is closed")

    @contextmanager
    def _hold(self, name: str, request: JSON, wait: float | None) -> Iterator[Hold]:
        if wait is not None and (wait is True or not wait >= 0):
            raise ValueError(f"wait is {wait!r}; give seconds from 0, or None")
        end = now() + (math.inf if wait is None else wait)
        request = request | {"identity": self._identity or f"{socket.gethostname()}/{os.getpid()}"}
        while True:
            self._check_open()
            session = Session(self._transport, name, self._ttl, self._timeout)
            try:
                self._sessions.add(session)
                if hold := self._acquire(session, request | {"keep_place": wait != 0}, end):
                    yield hold
                    if loss := session.close(confirm=True):
                        raise loss
                    return
            finally:
                self._sessions.discard(session)
                if not session.closed:
                    session.close()
            if now() >= end and not self._closed:
                raise UnavailableError(f"the session ended during the wait for {name}")

    def _acquire(self, session: Session, request: JSON, end: float) -> Hold | None:
        """Wait for a grant until end. Return None if the session ends first, as in an outage or a pause."""
        busy = BusyError(f"{session.name} is held by others")
        while session.remaining():
            self._check_open()
            takes = max(0, min(end - now(), self._ttl / 2, 5))  # a member that freezes delays the grant by this
            call = request | {"session": session.id, "attempt": "1", "wait_ms": math.ceil(takes * 1000)}
            try:
                granted = session.call("sessions/acquire", call, takes).get("granted")
            except LostError:
                return None
            except Error as error:
                self._check_open()
                if not isinstance(error, RefusedError) or error.code != ALREADY_EXISTS:
                    raise
                if request["keep_place"]:
                    raise LostError(f"lost the place in the queue of {session.name}: it was broken") from None
                raise busy from None
            if granted:
                session.token = granted["token"]
                hold = Hold(session, granted)
                return hold if hold.valid else None  # the answer may be old
            if now() >= end:
                raise busy
        return None
