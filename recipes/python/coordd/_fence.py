"""The check of fencing tokens, as docs/reference/tokens.md specifies it."""

from __future__ import annotations

import base64
import hashlib
import re
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from ._callbacks import check_callback
from ._errors import TokenError

_MAX_SLOT, _MAX_RESOURCE, _MAX_KEY = 48, 90, 52
_PLAIN = "[A-Za-z0-9._/%-]"
_DIGEST = "~[A-Za-z0-9_-]{42}[AEIMQUYcgkosw048]"  # 256 bits in base64url
_TOKEN = re.compile(
    "f1:([0-9a-f]{16}):(0|[1-9][0-9]{0,19}):([xs]):([1-9][0-9]{0,18})"
    f":({_PLAIN}{{0,{_MAX_SLOT}}}|{_DIGEST})"
    f":({_PLAIN}{{1,{_MAX_RESOURCE}}}|{_DIGEST})"
    f":({_PLAIN}{{0,{_MAX_KEY}}}|{_DIGEST})"
)


def _canonical(part: str, limit: int) -> str:
    """Return the form that a name has in tokens: itself if it fits, and otherwise its digest."""
    if re.fullmatch(f"{_PLAIN}{{0,{limit}}}|{_DIGEST}", part):
        return part
    return "~" + base64.urlsafe_b64encode(hashlib.sha256(part.encode()).digest()).decode().rstrip("=")


@dataclass(frozen=True)
class Token:
    """The parts of a fencing token."""

    cluster: str
    epoch: int
    shared: bool
    revision: int
    slot: str
    resource: str
    key: str

    @classmethod
    def parse(cls, text: str) -> Token:
        """Read a token, or raise TokenError."""
        match = _TOKEN.fullmatch(text) if isinstance(text, str) else None  # a missing header is None
        if not match or int(match[2]) >= 2**64 or int(match[4]) >= 2**63:
            raise TokenError(f"malformed token {text!r:.300}", "malformed")
        cluster, epoch, mode, revision, slot, resource, key = match.groups()
        return cls(cluster, int(epoch), mode == "s", int(revision), slot, resource, key)

    @property
    def sort_key(self) -> str:
        """41 characters that sort in the order of the grants, for a column of a database."""
        return f"e{self.epoch:020}r{self.revision:019}"


def _supersedes(seen: Token | None, token: Token) -> bool:
    return seen is not None and (token.revision < seen.revision or _ties(seen, token))


def _ties(a: Token, b: Token) -> bool:
    """Report whether two acquisitions have one revision, so that they have no order."""
    return a.revision == b.revision and a.key.rpartition("/")[2] != b.key.rpartition("/")[2]


@dataclass(frozen=True)
class _Mark:
    """The highest token that was admitted, and the highest exclusive one."""

    highest: Token | None = None
    exclusive: Token | None = None

    def after(self, token: Token) -> _Mark:
        highest = self.highest
        if highest and token.cluster != highest.cluster:
            raise TokenError(f"the token is of cluster {token.cluster}, not of {highest.cluster}", "incomparable")
        if not highest or token.epoch > highest.epoch:
            return _Mark(token, None if token.shared else token)
        rival = self.exclusive if token.shared else highest
        if token.epoch < highest.epoch or _supersedes(rival, token) or _ties(highest, token):
            raise TokenError(f"stale token {token.sort_key}: {highest.sort_key} was admitted", "stale")
        if not token.shared:
            return _Mark(token, token)
        return _Mark(token, self.exclusive) if token.revision > highest.revision else self


class Guard:
    """Refuses former holders of one resource, such as "/coordd/locks/report". Threads may share it.

    It keeps its marks in memory, so it protects only data that end with the process. For a semaphore, name its slots.
    confirm must return True before a token raises a mark; usually it calls Client.verify. Without it, one made-up
    token locks all holders out.
    """

    def __init__(
        self, resource: str, *, slots: Iterable[str] = ("",), confirm: Callable[[str], bool] | None = None
    ) -> None:
        if confirm is not None:
            check_callback("confirm", confirm, arguments=1)
        self._name = resource
        self._resource = _canonical(resource, _MAX_RESOURCE)
        self._confirm = confirm
        self._marks = {_canonical(slot, _MAX_SLOT): _Mark() for slot in slots}
        self._locks: dict[str, threading.Lock] = {}  # They are made on first use, after a patch by gevent or eventlet.

    @contextmanager
    def admit(self, text: str) -> Iterator[Token]:
        """Raise the mark to a token and run the block, or raise TokenError. One block runs at a time for each slot."""
        token = Token.parse(text)
        if token.resource != self._resource:
            raise TokenError(f"the token is for {token.resource}, not for {self._name}", "incomparable")
        if token.slot not in self._marks:
            raise TokenError(f"{self._name} has no slot {token.slot!r}", "incomparable")
        mark = self._marks[token.slot]  # without the lock, so that a slow confirmation does not stop the holder
        if self._confirm and mark.after(token) != mark and self._confirm(text) is not True:
            raise TokenError(f"stale token {token.sort_key}: the cluster does not confirm it", "stale")
        with self._locks.setdefault(token.slot, threading.Lock()):
            self._marks[token.slot] = self._marks[token.slot].after(token)
            yield token
