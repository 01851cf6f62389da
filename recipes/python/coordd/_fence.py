"""Fencing tokens and the rule for their marks, as docs/reference/tokens.md specifies them."""

from __future__ import annotations

import base64
import hashlib
import re
from dataclasses import dataclass

from ._errors import TokenError

MAX_SLOT, MAX_RESOURCE, MAX_KEY = 48, 90, 52
_PLAIN = "[A-Za-z0-9._/%-]"
_DIGEST = "~[A-Za-z0-9_-]{42}[AEIMQUYcgkosw048]"  # 256 bits in base64url
_TOKEN = re.compile(
    "f1:([0-9a-f]{16}):(0|[1-9][0-9]{0,19}):([xs]):([1-9][0-9]{0,18})"
    f":({_PLAIN}{{0,{MAX_SLOT}}}|{_DIGEST})"
    f":({_PLAIN}{{1,{MAX_RESOURCE}}}|{_DIGEST})"
    f":({_PLAIN}{{0,{MAX_KEY}}}|{_DIGEST})"
)


def canonical(part: str, limit: int) -> str:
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
class Mark:
    """The highest token that was admitted, and the highest exclusive one."""

    highest: Token | None = None
    exclusive: Token | None = None

    def after(self, token: Token) -> Mark:
        highest = self.highest
        if highest and token.cluster != highest.cluster:
            raise TokenError(f"the token is of cluster {token.cluster}, not of {highest.cluster}", "incomparable")
        if not highest or token.epoch > highest.epoch:
            return Mark(token, None if token.shared else token)
        rival = self.exclusive if token.shared else highest
        if token.epoch < highest.epoch or _supersedes(rival, token) or _ties(highest, token):
            raise TokenError(f"stale token {token.sort_key}: {highest.sort_key} was admitted", "stale")
        if not token.shared:
            return Mark(token, token)
        return Mark(token, self.exclusive) if token.revision > highest.revision else self
