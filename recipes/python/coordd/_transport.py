"""Calls to a cluster: JSON over HTTP, with TLS, login and failover."""

from __future__ import annotations

import http.client
import itertools
import json
import math
import random
import threading
import time
from collections import deque
from contextlib import suppress
from dataclasses import dataclass, field
from urllib.parse import SplitResult

from ._access import Access
from ._answers import (
    FAILED_PRECONDITION,
    JSON,
    PERMISSION_DENIED,
    UNIMPLEMENTED,
    UnknownCallError,
    decode,
    is_certificate_failure,
    is_wrong_password,
    wants_login,
    with_grant,
)
from ._clock import now
from ._errors import RefusedError, UnavailableError
from ._green import sleep_without_hub, unpatched
from ._password import PasswordGrace

# A connection may stay silent after an outage has ended. With these limits, a client is back within 10 s.
_MAX_TRY_SECONDS = 8
_MAX_CONNECT_SECONDS = 4
_STALL_SECONDS = 1
_OVERLOAD_FACTOR = 3  # of the time for a member; a renewal can still try a second one
_OVERLOAD_SPAN = 16  # in times for a member
_USERS_ARE_OFF = (
    "user authentication is disabled, so only the holder of the secret is served; "
    "run `coordctl auth enable` on a member"
)
_MAX_HANDSHAKES = 2  # for each method
_MAX_IDLE_CONNECTIONS = 64
_MAX_ANSWER_BYTES = 8 << 20
_LEADS = {"true": True, "false": False}  # by the header Coordd-Leader


class _Connection:
    """A connection to one member. Its methods raise OSError, or HTTPException, if another member may do better."""

    def __init__(self, url: SplitResult, access: Access, turn: int, deadline: float) -> None:
        self.turn = turn
        self.redirect = access.redirect()
        self.answered = False  # the last request, in full
        self.leads: bool | None = None  # what the last answer said of its member, if anything
        self._prefix = url.path.rstrip("/")
        self.http = access.connection(url)
        self.http.timeout = min(max(deadline - now(), 0.001), _MAX_CONNECT_SECONDS)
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
            self.leads = _LEADS.get(response.getheader("Coordd-Leader", ""))
        return decode(response.status, body)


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
        """Return the error for a caller. It has a cause only if a certificate fails at every member."""
        failures = self._failures.copy()
        error = UnavailableError("no member answers: " + "; ".join(f"{url}: {why}" for url, why in failures.items()))
        if all(is_certificate_failure(failure) for failure in failures.values()):
            error.__cause__ = next(iter(failures.values()), None)
        return error


@dataclass
class _Member:
    """The stay with one member. The keys are methods, because a member with a hanging disk still answers some."""

    turn: int  # it selects the URL, and only grows
    idle: deque[_Connection]  # all stays share them
    began: float = -math.inf  # when the one before timed out, if it did
    answered: dict[str, float] = field(default_factory=dict)  # when it last did
    handshakes: dict[str, threading.Semaphore] = field(default_factory=dict)
    leads: bool | None = None  # older members and some proxies do not say


@dataclass(frozen=True)
class _Token:
    """The result of a login."""

    user: str
    text: str = field(repr=False)  # "" if none is needed


def _explain_useless_login(refusal: RefusedError, token: _Token) -> Exception:
    """Return the error for a member that demands a login just after one."""
    if token.text:  # the member has not heard of the login yet
        return ConnectionError(str(refusal))
    advice = _USERS_ARE_OFF if token.user else "give credentials, or user and password"
    return RefusedError(f"{refusal}: {advice}", refusal.code)


class Transport:
    """Stays with one member until it fails, or until move. Threads, signal handlers and forks may share it."""

    def __init__(self, access: Access, member_timeout: float) -> None:
        self._access = access
        self._member_timeout = member_timeout  # seconds after which a silent member is left
        self._urls = access.urls()
        self._idle: deque[_Connection] = deque()
        self._idle_aside: deque[_Connection] = deque()  # those of call_aside
        self._member = _Member(0, self._idle)
        self._overloaded_until = 0.0
        self._token: _Token | None = None  # None before the login
        self.password_grace = PasswordGrace()
        self.closed = False
        self.outage: Outage | None = None  # what all calls have met since the last answer
        self.last_failure = -math.inf  # when a try of a call last failed
        self._logging_in = threading.Lock()

    @property
    def turn(self) -> int:
        """The number that selects the present member."""
        return self._member.turn

    @property
    def is_at_follower(self) -> bool:
        """Whether the present member has said that it does not lead."""
        return self._member.leads is False

    def other_turns(self, turn: int) -> list[int]:
        """Return the turns that select the other members than this one does."""
        return [other for other in range(turn + 1, turn + len(self._urls)) if self._url(other) != self._url(turn)]

    def reset(self) -> None:
        """Replace the connections, locks and TLS contexts, after a fork or a patch of the standard library."""
        self._access.reset()
        self._close_idle()
        self._logging_in = threading.Lock()
        self._member = _Member(self._member.turn, self._idle)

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
        unaware: set[SplitResult] = set()  # These members do not know the method.
        for tries in itertools.count():
            if rounds := self._rounds(tries):
                self._sleep(max(0, min(random.uniform(0.02, 0.1) * rounds, deadline - now())))
            if tries and now() >= deadline:
                break
            member, sent = self._member, now()
            until = min(deadline, sent + self._try_seconds(tries, takes))
            try:
                answer = self._try(member, method, request, until)
            except RefusedError as refusal:
                self.outage = None
                if refusal.code == PERMISSION_DENIED:
                    raise with_grant(refusal, request, self._access.user()) from None
                raise
            except (OSError, http.client.HTTPException) as error:
                if isinstance(error, UnknownCallError):
                    self._refuse_if_all_unaware(member, error, unaware)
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

    def call_aside(self, turn: int, method: str, request: JSON, takes: float) -> JSON:
        """Try a call once, at the member of a turn. Its failure is no outage, and moves no other call."""
        return self._try(_Member(turn, self._idle_aside), method, request, now() + self._try_seconds(0, takes))

    def answers_as_leader(self, turn: int, method: str, request: JSON) -> bool:
        """Make a call like call_aside, on a connection of its own. Report whether the member says that it leads."""
        member = _Member(turn, deque())
        try:
            self._try(member, method, request, now() + self._member_timeout)
        finally:
            self._take(member.idle, turn=math.inf)
        return member.leads is True

    def move(self, turn: int, later: int) -> None:
        """Send further calls to the member of a later turn, unless the client has left that of turn meanwhile."""
        if self._member.turn == turn:
            self._member = _Member(later, self._idle)

    def close(self) -> None:
        """Close the idle connections, and keep none from now on."""
        self.closed = True
        self._close_idle()

    def _sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def _close_idle(self) -> None:
        for idle in self._idle, self._idle_aside:
            self._take(idle, turn=math.inf)

    def _rounds(self, tries: int) -> int:
        """Return how often a call has tried all members, but at most 4."""
        return min(tries // len(self._urls), 4)

    def _try_seconds(self, tries: int, takes: float) -> float:
        """Return the time for the next try. If all members were too slow, each gets more."""
        doublings = self._rounds(tries)
        if self._token is None:  # A login can be slow at every member, and no hold depends on this call.
            doublings = max(doublings, min(tries, 2))
        factor = max(1 << doublings, _OVERLOAD_FACTOR if now() < self._overloaded_until else 1)
        return max(min(takes + self._member_timeout * factor, _MAX_TRY_SECONDS), takes + self._member_timeout)

    def _try(self, member: _Member, method: str, request: JSON, deadline: float) -> JSON:
        if not (connection := self._take(member.idle, member.turn)):
            connection, waited = self._await_connection(member, method, deadline)
            deadline += waited
        try:
            return self._post(connection, "/coord.v1/" + method, request, deadline)
        finally:
            member.leads = connection.leads
            if connection.answered and not self.closed and len(member.idle) < _MAX_IDLE_CONNECTIONS:
                member.idle.append(connection)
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
            return self._take(member.idle, member.turn) or self._connect(member.turn, deadline + waited), waited
        finally:
            handshakes.release()

    def _take(self, idle: deque[_Connection], turn: float) -> _Connection | None:
        """Return an idle connection of this turn, and close those of earlier turns that it finds."""
        with suppress(IndexError):
            while connection := idle.pop():
                if connection.redirect != self._access.redirect():
                    connection.http.close()
                    continue
                if connection.turn == turn:
                    return connection
                if connection.turn > turn:
                    idle.append(connection)
                    break
                connection.http.close()
        return None

    def _connect(self, turn: int, deadline: float) -> _Connection:
        self._urls = self._access.urls()
        return _Connection(self._url(turn), self._access, turn, deadline)

    def _url(self, turn: int) -> SplitResult:
        urls = self._urls
        return urls[turn % len(urls)]

    def _refuse_if_all_unaware(self, member: _Member, failure: UnknownCallError, unaware: set[SplitResult]) -> None:
        unaware.add(url := self._url(member.turn))
        if unaware.issuperset(self._urls):
            self.outage = None
            self._leave(member, timed_out=False)  # The next call reads the endpoints again.
            raise RefusedError(f"{url.geturl()}: {failure}", UNIMPLEMENTED) from None

    def _note_failure(self, member: _Member, failure: Exception, own: Outage) -> None:
        self.last_failure = now()
        self.outage = shared = self.outage or Outage()
        for outage in own, shared:
            outage.add(self._url(member.turn).geturl(), failure, members=len(set(self._urls)))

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
        self._member = _Member(member.turn + 1, self._idle, now() if timed_out else -math.inf)

    def _post(self, connection: _Connection, path: str, request: JSON, deadline: float) -> JSON:
        """Send a request with the token. Log in if there is none, or if another one would be accepted."""
        seconds, known = deadline - now(), self._token
        token = known or self._replace_token(None, connection, deadline)
        while True:
            try:
                return connection.post(path, request, token.text, deadline)
            except RefusedError as refusal:
                if self._denies_former_user(refusal, token):
                    deadline = now() + seconds  # A poll may have used most of its time, and begins again.
                elif not wants_login(refusal):
                    raise
                elif token is not known:
                    raise _explain_useless_login(refusal, token) from None
            token = self._replace_token(token, connection, deadline)

    def _denies_former_user(self, refusal: RefusedError, token: _Token) -> bool:
        """Report whether the denial is for a user that the credentials directory no longer names.

        A member checks an open call again at each step. If its user was deleted meanwhile, the answer is a denial, not
        a demand for a login. Sessions and holds belong to no user, so the next one can continue them.
        """
        return refusal.code == PERMISSION_DENIED and token.user != self._access.user()

    def _replace_token(self, refused: _Token | None, connection: _Connection, deadline: float) -> _Token:
        """Log in once for all threads, because a login costs the member a password hash. None of them waits long."""
        locked = self._logging_in.acquire(timeout=self._member_timeout / 2)
        try:
            if self._token is None or self._token is refused:
                self._token = self._log_in(connection, deadline)
            return self._token
        finally:
            if locked:
                self._logging_in.release()

    def _log_in(self, connection: _Connection, deadline: float) -> _Token:
        name = self._access.user()
        passwords = self._access.passwords() if name else []
        self.password_grace.check_interval((name, passwords))
        sent = now()
        for password in passwords:
            login = {"name": name, "password": password}
            try:
                token = str(connection.post("/v3/auth/authenticate", login, "", deadline)["token"])
            except RefusedError as refusal:
                if refusal.code == FAILED_PRECONDITION:  # The cluster has no users yet.
                    break
                if password == passwords[-1] or not is_wrong_password(refusal):
                    self.password_grace.note_refusal((name, passwords), sent, refusal)
                    raise
            else:
                if self._access.follows_password():
                    self.password_grace.note_success()
                return _Token(name, token)
        return _Token(name, "")


class NativeTransport(Transport):
    """A transport for a single thread that has no hub of gevent or eventlet. Patched locks would give it one."""

    def __init__(self, original: Transport) -> None:
        """Begin with the member and the login of another transport."""
        super().__init__(original._access.native_copy(), original._member_timeout)
        self._member = _Member(original.turn, self._idle)
        self._token = original._token
        self._logging_in = unpatched("allocate_lock")()

    def _sleep(self, seconds: float) -> None:
        sleep_without_hub(seconds)

    def _await_connection(self, member: _Member, method: str, deadline: float) -> tuple[_Connection, float]:
        return self._connect(member.turn, deadline), 0
