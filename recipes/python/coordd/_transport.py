"""Calls to a cluster: JSON over HTTP, with TLS, login and failover."""

from __future__ import annotations

import http.client
import itertools
import json
import math
import random
import ssl
import threading
import time
from collections import deque
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import SplitResult, urlsplit

from ._clock import now
from ._errors import RefusedError, UnavailableError

JSON = dict[str, Any]

NOT_FOUND, ALREADY_EXISTS, FAILED_PRECONDITION, ABORTED, UNAUTHENTICATED = 5, 6, 9, 10, 16
_REFUSALS = {3, NOT_FOUND, ALREADY_EXISTS, 7, FAILED_PRECONDITION, ABORTED, 11, UNAUTHENTICATED}
_STALL_SECONDS = 1
_OVERLOAD_FACTOR = 3  # of the time for a member; a renewal can still try a second one
_OVERLOAD_SPAN = 16  # in times for a member
_MAX_HANDSHAKES = 2  # for each method
_MAX_IDLE_CONNECTIONS = 64
_MAX_ANSWER_BYTES = 8 << 20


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

    def __init__(self, url: SplitResult, access: Access, turn: int, deadline: float) -> None:
        self.turn = turn
        self.answered = False  # the last request, in full
        self._prefix = url.path.rstrip("/")
        self.http = (
            http.client.HTTPSConnection(url.netloc, context=access.context())
            if url.scheme == "https"
            else http.client.HTTPConnection(url.netloc)
        )
        self.http.timeout = max(deadline - now(), 0.001)
        self.http.connect()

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


class Outage:
    """A series of failed tries."""

    def __init__(self) -> None:
        self.first = self.last = now()
        self.total = False  # Every member has failed, and one of them twice: a stale connection fails only once.
        self._failures: dict[str, Exception] = {}  # The first of each member.

    def add(self, url: str, failure: Exception, members: int) -> None:
        self.total = url in self._failures and len(self._failures) >= members
        self._failures.setdefault(url, failure)
        self.last = now()

    def error(self) -> UnavailableError:
        """Return the error for a caller. It has a cause only if no member's certificate is trusted."""
        failures = self._failures.copy()
        error = UnavailableError("no member answers: " + "; ".join(f"{url}: {why}" for url, why in failures.items()))
        if all(isinstance(failure, ssl.SSLCertVerificationError) for failure in failures.values()):
            error.__cause__ = next(iter(failures.values()), None)
        return error


@dataclass(frozen=True)
class _Member:
    """The stay with one member. The keys are methods, because a member with a hanging disk still answers some."""

    turn: int  # how many members were left before; it selects the URL
    began: float = -math.inf  # when the one before timed out, if it did
    answered: dict[str, float] = field(default_factory=dict)  # when it last did
    handshakes: dict[str, threading.Semaphore] = field(default_factory=dict)


class Transport:
    """Stays with one member until it fails. Threads, signal handlers and forks may share it."""

    def __init__(self, access: Access, member_timeout: float) -> None:
        self._access = access
        self._member_timeout = member_timeout  # seconds after which a silent member is left
        self._urls = access.urls()
        access.login()  # a folder that lacks a file fails now
        if any(url.scheme == "https" for url in self._urls) and access.folder and not access.tls:
            (access.folder / "ca.pem").read_bytes()
        self._member = _Member(turn=0)
        self._overloaded_until = 0.0
        self._token: str | None = None  # None before the login; "" if none is needed
        self.closed = False
        self.outage: Outage | None = None  # what all calls have met since the last answer
        self._idle: deque[_Connection] = deque()
        self.enter_process()

    def enter_process(self) -> None:
        """Drop what a fork must not share with its parent: connections, and locks that other threads held."""
        self._take(turn=math.inf)
        self._logging_in = threading.Lock()
        self._member = _Member(self._member.turn)

    def shares_member(self, other: Transport) -> bool:
        return any(url in other._urls for url in self._urls)

    def timeout_left(self, timeout: float, since: float) -> float:
        """Return the timeout for a call that has waited behind others, or raise UnavailableError if it is used up.

        The wait counts only while those others have failed. So a burst is served, and in an outage all fail together.
        """
        if outage := self.outage:
            timeout -= max(outage.last - max(outage.first, since), 0)
            if timeout <= 0:
                raise outage.error()
        return timeout

    def call(self, method: str, request: JSON, timeout: float, takes: float = 0) -> tuple[JSON, float]:
        """Call a method of coord.v1 that is safe to repeat. Return the answer, and when its request was sent.

        takes is how long the member may wait before it answers.
        """
        deadline = now() + takes + timeout
        own, stalled = Outage(), False
        for tries in itertools.count():
            rounds = min(tries // len(self._urls), 4)  # if all members were too slow, each gets more time
            if rounds:
                time.sleep(max(0, min(random.uniform(0.02, 0.1) * rounds, deadline - now())))
            if tries and now() >= deadline:
                break
            member, sent = self._member, now()
            if self._token is None:  # a login can be slow at every member, and no hold depends on this call
                rounds = max(rounds, min(tries, 2))
            factor = max(2**rounds, _OVERLOAD_FACTOR if sent < self._overloaded_until else 1)
            until = min(deadline, sent + takes + self._member_timeout * factor)
            try:
                answer = self._try(member, method, request, until)
            except RefusedError:
                self.outage = None
                raise
            except (OSError, http.client.HTTPException) as error:
                self._note_failure(member, error, own)
                if not tries and self._is_only_slow(member, method, error):
                    self._note_overload()
                elif until < deadline or now() < until:  # a try that the deadline cut short is not the member's fault
                    self._leave(member, timed_out=isinstance(error, TimeoutError))
                if isinstance(error, TimeoutError) and now() > until + _STALL_SECONDS and not stalled:
                    # This thread could not run, so the answer may have come in time. It gets one more try.
                    deadline, stalled = max(deadline, now() + takes + self._member_timeout), True
            else:
                self.outage, member.answered[method] = None, now()
                return answer, sent
        raise own.error()

    def close(self) -> None:
        """Close the idle connections, and keep none from now on."""
        self.closed = True
        self._take(turn=math.inf)

    def _try(self, member: _Member, method: str, request: JSON, deadline: float) -> JSON:
        if not (connection := self._take(member.turn)):
            connection, waited = self._await_connection(member, method, deadline)
            deadline += waited
        try:
            return self._post(connection, "/coord.v1/" + method, request, deadline)
        finally:
            if connection.answered and not self.closed and len(self._idle) < _MAX_IDLE_CONNECTIONS:
                self._idle.append(connection)
            else:
                connection.http.close()

    def _await_connection(self, member: _Member, method: str, deadline: float) -> tuple[_Connection, float]:
        """Return a connection, and the seconds for which it has waited behind other handshakes.

        Only a few run at a time. After a failover, hundreds would make each other time out, at each member in turn.
        """
        handshakes, began = member.handshakes.setdefault(method, threading.Semaphore(_MAX_HANDSHAKES)), now()
        if not handshakes.acquire(timeout=max(deadline - began, 0)):
            raise TimeoutError("timed out")
        try:
            waited = now() - began
            return self._take(member.turn) or self._connect(member.turn, deadline + waited), waited
        finally:
            handshakes.release()

    def _take(self, turn: float) -> _Connection | None:
        """Return an idle connection of this turn, and close those of earlier turns that it finds."""
        with suppress(IndexError):
            while connection := self._idle.pop():
                if connection.turn == turn:
                    return connection
                if connection.turn > turn:
                    self._idle.append(connection)
                    break
                connection.http.close()
        return None

    def _connect(self, turn: int, deadline: float) -> _Connection:
        with suppress(OSError, ValueError):  # while the file is being replaced, the last endpoints serve
            self._urls = self._access.urls()
        urls = self._urls
        return _Connection(urls[turn % len(urls)], self._access, turn, deadline)

    def _note_failure(self, member: _Member, failure: Exception, own: Outage) -> None:
        urls = self._urls
        self.outage = shared = self.outage or Outage()
        for outage in own, shared:
            outage.add(urls[member.turn % len(urls)].geturl(), failure, members=len(set(urls)))

    def _is_only_slow(self, member: _Member, method: str, failure: Exception) -> bool:
        """Report whether it is answering other calls. Leaving would cost all connections, and so add to the load."""
        return isinstance(failure, TimeoutError) and now() - member.answered.get(method, 0) < self._member_timeout / 2

    def _note_overload(self) -> None:
        """Give all calls more time for a while. Each one that times out costs a handshake, and is done again."""
        self._overloaded_until = now() + _OVERLOAD_SPAN * self._member_timeout

    def _leave(self, member: _Member, *, timed_out: bool) -> None:
        if self._member is not member:  # another call has left it already
            return
        if timed_out and now() < member.began + _OVERLOAD_SPAN * self._member_timeout:  # it is the second in a row
            self._note_overload()
        self._member = _Member(member.turn + 1, now() if timed_out else -math.inf)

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
