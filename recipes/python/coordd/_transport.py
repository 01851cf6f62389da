"""Calls to a cluster: JSON over HTTP, with TLS, login and failover."""

from __future__ import annotations

import http.client
import itertools
import json
import os
import random
import ssl
import sys
import threading
import time
from collections import deque
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import SplitResult, urlsplit

from ._errors import RefusedError, UnavailableError

JSON = dict[str, Any]

NOT_FOUND, ALREADY_EXISTS, FAILED_PRECONDITION, ABORTED, UNAUTHENTICATED = 5, 6, 9, 10, 16
_REFUSALS = {3, NOT_FOUND, ALREADY_EXISTS, 7, FAILED_PRECONDITION, ABORTED, 11, UNAUTHENTICATED}
_MAX_BEGINNING_CALLS = 8
_MAX_IDLE_CONNECTIONS = 32
_MAX_ANSWER_BYTES = 8 << 20


def now() -> float:
    """Return seconds of a monotonic clock. On Linux it runs while the machine is suspended, as a session's TTL does."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    return time.monotonic()


@dataclass(frozen=True)
class Access:
    """How to reach a cluster. What is not given comes from the credentials folder, which is read for each use."""

    endpoints: str | None
    folder: Path | None
    user: str | None
    password: str | None = field(repr=False)
    tls: ssl.SSLContext | None

    def urls(self) -> list[SplitResult]:
        text = self._setting(self.endpoints, "endpoints", "127.0.0.1:2379")
        scheme = "https://" if self.tls or self.folder else "http://"
        urls = [urlsplit(word if "://" in word else scheme + word) for word in text.replace(",", " ").split()]
        if not urls or any(
            u.scheme not in ("http", "https") or not u.hostname or u.port == 0 or u.username for u in urls
        ):
            raise ValueError("endpoints must be URLs without a user, such as https://10.0.0.1:2379")
        if self.tls and any(u.scheme == "http" for u in urls):
            raise ValueError("with tls, endpoints must begin with https://")
        return urls

    def login(self) -> JSON | None:
        name = self._setting(self.user, "user", "")
        return {"name": name, "password": self._setting(self.password, "password", "")} if name else None

    def context(self) -> ssl.SSLContext:
        return self.tls or ssl.create_default_context(cafile=self.folder and self.folder / "ca.pem")

    def _setting(self, given: str | None, file: str, default: str) -> str:
        if given is not None:
            return given
        return (self.folder / file).read_text("utf-8").rstrip("\r\n") if self.folder else default


class _Connection:
    """A connection to one member. Its methods raise OSError, or HTTPException, if another member may do better."""

    def __init__(self, url: SplitResult, access: Access, turn: int) -> None:
        self.turn = turn
        self.answered = False  # the last request, in full
        self._prefix = url.path.rstrip("/")
        self.http = (
            http.client.HTTPSConnection(url.netloc, context=access.context())
            if url.scheme == "https"
            else http.client.HTTPConnection(url.netloc)
        )

    def post(self, path: str, request: JSON, token: str, deadline: float) -> JSON:
        self.answered = False
        self.http.timeout = max(deadline - now(), 0.001)
        if self.http.sock:
            self.http.sock.settimeout(self.http.timeout)
        headers = {"Content-Type": "application/json"} | ({"Authorization": token} if token else {})
        self.http.request("POST", self._prefix + path, json.dumps(request).encode(), headers)
        with self.http.getresponse() as response:
            body = response.read(_MAX_ANSWER_BYTES)
            self.answered = response.isclosed() and self.http.sock is not None
        with suppress(ValueError):
            answer = json.loads(body)
            if isinstance(answer, dict) and response.status == 200:
                return answer
            if isinstance(answer, dict) and "message" in answer:
                raise _error_of(answer.get("code", 0), str(answer["message"]))
        raise ConnectionError(f"HTTP {response.status}: {body[:100]!r}")


def _error_of(code: int, message: str) -> Exception:
    if code == NOT_FOUND and message == "Not Found":  # of the path, and not of what the request names
        return ConnectionError("it does not know this call: it is etcd, or an older coordd")
    if code in _REFUSALS or (code == 8 and "too many" not in message):  # a full store, unlike overload, lasts
        return RefusedError(message, code)
    return ConnectionError(message)


def _wants_login(refusal: RefusedError) -> bool:
    return refusal.code == UNAUTHENTICATED or str(refusal).endswith(("user name is empty", "auth store is old"))


class Transport:
    """Stays with one member until it fails. Threads, signal handlers and forks may share it."""

    def __init__(self, access: Access, member_timeout: float) -> None:
        self._access = access
        self._member_timeout = member_timeout  # seconds after which a silent member is left
        self._urls = access.urls()
        access.login()  # a folder that lacks a file fails now
        if any(url.scheme == "https" for url in self._urls) and access.folder and not access.tls:
            (access.folder / "ca.pem").read_bytes()
        self._turn = 0  # how many members were left; it selects the present one
        self._token: str | None = None  # None before the login; "" if none is needed
        self.closed = False
        self._progress = 0.0  # when a call of begin was last answered
        self._outage = "no member answers"  # what the last call that was not answered said
        self._idle: deque[_Connection] = deque()
        self._enter_process()

    def _enter_process(self) -> None:
        """Drop what a fork must not share with its parent: connections, and locks that other threads held."""
        self._take(turn=-1)
        self._logging_in = threading.Lock()
        self._beginning = threading.Semaphore(_MAX_BEGINNING_CALLS)
        self._pid = os.getpid()

    def begin(self, method: str, request: JSON, timeout: float) -> tuple[JSON, float]:
        """Make a call that begins new work. Only a few run at a time, or the handshakes of a burst would time out.

        Waiting counts against the timeout only while the calls ahead get no answers.
        """
        if self._pid != os.getpid():
            self._enter_process()
        start = now()
        with self._beginning:
            if (left := max(start, self._progress) + timeout - now()) <= 0:
                raise UnavailableError(self._outage)
            result = self.call(method, request, left)
            self._progress = now()
            return result

    def call(self, method: str, request: JSON, timeout: float, takes: float = 0) -> tuple[JSON, float]:
        """Call a method of coord.v1 that is safe to repeat. Return the answer, and when its request was sent.

        takes is how long the member may wait before it answers.
        """
        deadline = now() + takes + timeout
        failures: dict[str, str] = {}
        for tries in itertools.count():
            rounds = min(tries // len(self._urls), 4)  # if all members were too slow, each gets more time
            if rounds:
                time.sleep(max(0, min(random.uniform(0.02, 0.1) * rounds, deadline - now())))
            if tries and now() >= deadline:
                break
            turn, sent = self._turn, now()
            if self._token is None:  # a login can be slow at every member, and no hold depends on this call
                rounds = max(rounds, min(tries, 2))
            try:
                return self._try(
                    turn, method, request, min(deadline, sent + takes + self._member_timeout * 2**rounds)
                ), sent
            except (OSError, http.client.HTTPException) as error:
                failures.setdefault(self._urls[turn % len(self._urls)].geturl(), str(error))
                self._leave(turn)
        self._outage = "no member answers: " + "; ".join(f"{url}: {why}" for url, why in failures.items())
        raise UnavailableError(self._outage)

    def close(self) -> None:
        """Close the idle connections, and keep none from now on."""
        self.closed = True
        self._take(turn=-1)

    def _try(self, turn: int, method: str, request: JSON, deadline: float) -> JSON:
        connection = self._take(turn) or self._connect(turn)
        try:
            return self._post(connection, "/coord.v1/" + method, request, deadline)
        finally:
            if connection.answered and not self.closed and len(self._idle) < _MAX_IDLE_CONNECTIONS:
                self._idle.append(connection)
            else:
                connection.http.close()

    def _take(self, turn: int) -> _Connection | None:
        """Return an idle connection of this turn, and close the others that it finds."""
        with suppress(IndexError):
            while connection := self._idle.pop():
                if connection.turn == turn:
                    return connection
                connection.http.close()
        return None

    def _connect(self, turn: int) -> _Connection:
        with suppress(OSError, ValueError):  # while the file is being replaced, the last endpoints serve
            self._urls = self._access.urls()
        urls = self._urls
        return _Connection(urls[turn % len(urls)], self._access, turn)

    def _leave(self, turn: int) -> None:
        if self._turn == turn:  # otherwise another call has left that member already
            self._turn = turn + 1

    def _post(self, connection: _Connection, path: str, request: JSON, deadline: float) -> JSON:
        if (token := self._token) is not None:
            try:
                return connection.post(path, request, token, deadline)
            except RefusedError as refusal:
                if not _wants_login(refusal):
                    raise
        token = self._replace_token(token, connection, deadline)
        try:
            return connection.post(path, request, token, deadline)
        except RefusedError as refusal:
            if not _wants_login(refusal):
                raise
            if token:  # the member has not heard of the login yet
                raise ConnectionError(str(refusal)) from refusal
            raise RefusedError(f"{refusal}: give credentials, or user and password", refusal.code) from None

    def _replace_token(self, refused: str | None, connection: _Connection, deadline: float) -> str:
        """Log in once for all threads, because a login costs the member a password hash. None of them waits long."""
        locked = self._logging_in.acquire(timeout=self._member_timeout / 2)
        try:
            if self._token is None or self._token == refused:
                self._token = self._log_in(connection, deadline)
            return self._token
        finally:
            if locked:
                self._logging_in.release()

    def _log_in(self, connection: _Connection, deadline: float) -> str:
        login = self._access.login()
        try:
            return str(connection.post("/v3/auth/authenticate", login, "", deadline)["token"]) if login else ""
        except RefusedError as refusal:
            if refusal.code == FAILED_PRECONDITION:  # the cluster has no users yet
                return ""
            raise
