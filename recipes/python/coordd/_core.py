"""The life of a client, from its first use in a process to its end."""

from __future__ import annotations

import os
import socket
import threading
from collections.abc import Hashable
from enum import IntEnum

from ._acquisition import Acquisition
from ._answers import JSON, NOT_FOUND, is_foreign_token
from ._clock import now
from ._deadlock import innermost_holder, warn_if_nested
from ._errors import ClosedError, RefusedError
from ._future import Future
from ._owner import Owner
from ._registry import acquisitions, register
from ._request import Request
from ._runtime import Options, Runtime
from ._scheduler import first
from ._statement import Statement
from ._transport import Transport


def _environment() -> Hashable:
    """Return a value that changes at a fork, and when gevent or eventlet patches the standard library.

    Locks, sockets and TLS contexts from before such a change are unusable after it. A worker of gunicorn --preload
    goes through both changes after the application has made its client.
    """
    return os.getpid(), threading.Lock, socket.socket


class _Phase(IntEnum):
    OPEN = 0
    SHUTTING_DOWN = 1  # Work that has a hold goes on, but none begins.
    CLOSED = 2


class Core:
    """The state of a client. Threads and signal handlers may use it, and none of its public methods blocks."""

    def __init__(self, transport: Transport, options: Options) -> None:
        self.transport = transport
        self.options = options
        self._runtimes = {_environment(): Runtime(transport, options)}
        self._phase = _Phase.OPEN

    def is_open(self) -> bool:
        return self._phase is _Phase.OPEN

    def runtime(self) -> Runtime:
        """Return the runtime of this environment for new work. A fork leaves that of its parent untouched."""
        if self._phase is _Phase.CLOSED:
            raise ClosedError("the client is closed")
        environment = _environment()
        if environment in self._runtimes and self._runtimes[environment].scheduler.broken.done():
            del self._runtimes[environment]
        if environment not in self._runtimes:
            self.transport.reset()
            self._runtimes.setdefault(environment, Runtime(self.transport, self.options))
        return self._runtimes[environment]

    def new_acquisition(self, request: Request, statement: Statement | None = None) -> Acquisition:
        acquisition = Acquisition(self.runtime(), request, statement)
        acquisition.outer = innermost_holder(acquisition.runtime)
        if not self._admits(acquisition):
            raise ClosedError("the client is shutting down")
        return acquisition

    def start(self, acquisition: Acquisition, owner: Owner) -> None:
        acquisition.start()
        warn_if_nested(acquisition)
        register(acquisition, owner)
        if not self._admits(acquisition):  # A concurrent close or shutdown may have missed it.
            acquisition.interrupt()

    def close(self) -> dict[Acquisition, Owner]:
        """Refuse new work, end all waits and tell holders to stop. Return those waits and holds."""
        self._phase = _Phase.CLOSED
        active = self._active()
        for acquisition in active:
            acquisition.interrupt()
        return active

    def close_sessions(self) -> Future[None]:
        """End the idle sessions of this process in the background. Call this when the holds have had time to end."""
        if runtime := self._runtimes.get(_environment()):
            return runtime.sessions.close()

        nothing: Future[None] = Future()
        nothing.set(None)
        return nothing

    def shut_down(self, wait: float) -> dict[Acquisition, Owner]:
        """Like close, but only leaders must stop at once. The client closes when the others have ended, or after wait.

        That happens in the background, because the caller may be a signal handler that has interrupted such work.
        """
        if isinstance(wait, bool) or not wait >= 0:
            raise ValueError(f"wait is {wait!r}; give seconds from 0")
        until = now() + wait

        self._phase = max(self._phase, _Phase.SHUTTING_DOWN)
        active = self._active()
        for acquisition in active:
            if acquisition.request.kind == "election":
                acquisition.interrupt()
            elif not acquisition.continues_work():
                acquisition.dismiss()

        async def close_after_the_work() -> None:
            for acquisition in active:
                await first(acquisition.ended, acquisition.runtime.scheduler.broken, until=until)
            self._close_with_transport()

        if active:
            list(active)[-1].runtime.scheduler.spawn(close_after_the_work)
        else:
            self._close_with_transport()
        return active

    def leader(self, name: str) -> Future[str | None]:
        def ask(since: float) -> str | None:
            try:
                return str(self._call(runtime, "elections/getleader", {"name": name}, since)["leader"].get("value", ""))
            except RefusedError as refusal:
                if refusal.code == NOT_FOUND:
                    return None
                raise

        runtime = self.runtime()
        return runtime.scheduler.fail_if_broken(runtime.starts.submit(ask))

    def verify(self, token: str, name: str) -> Future[bool]:
        def ask(since: float) -> bool:
            try:
                answer = self._call(runtime, "holds/verify", {"token": token, "name": name}, since)
            except RefusedError as refusal:
                if is_foreign_token(refusal):
                    return False
                raise
            return answer.get("standing") == "STANDING_CURRENT"

        runtime = self.runtime()
        return runtime.scheduler.fail_if_broken(runtime.starts.submit(ask))

    def _admits(self, acquisition: Acquisition) -> bool:
        return acquisition.continues_work() if self._phase is _Phase.SHUTTING_DOWN else self.is_open()

    def _active(self) -> dict[Acquisition, Owner]:
        return {each: owner for each, owner in acquisitions().items() if each.runtime.transport is self.transport}

    def _close_with_transport(self) -> None:
        self.close()
        self.close_sessions()
        self.transport.close()

    def _call(self, runtime: Runtime, method: str, request: JSON, since: float) -> JSON:
        return runtime.starts.call(method, request, self.options.timeout, since)[0]
