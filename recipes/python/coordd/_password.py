"""The wait for a renewed password, which the cluster demands before it has reached the folder."""

from __future__ import annotations

from dataclasses import dataclass, replace

from ._answers import is_wrong_password
from ._clock import now
from ._errors import RefusedError

_GRACE_SECONDS = 30
_LOGIN_INTERVAL_SECONDS = 1  # Each login costs a member a password hash.

Login = tuple[str, list[str]]  # A user, and the passwords to try.


@dataclass(frozen=True)
class _Refusals:
    """A series of refused logins."""

    first: float
    last: float
    login: Login
    text: str
    code: int

    def error(self) -> RefusedError:
        return RefusedError(self.text, self.code)


class PasswordGrace:
    """Counts the time for which a client waits for a new password. Any thread may use it.

    The time belongs to the client and not to a call. Otherwise repeated calls would wait forever for a deleted user.
    """

    def __init__(self) -> None:
        self._last_success: float | None = None
        self._refusals: _Refusals | None = None  # Those since then.

    def check_interval(self, login: Login) -> None:
        """Raise the last refusal if it is too early to send the same login again."""
        refusals = self._refusals
        if refusals and refusals.login == login and now() < refusals.last + _LOGIN_INTERVAL_SECONDS:
            raise refusals.error()

    def note_success(self) -> None:
        self._last_success, self._refusals = now(), None

    def note_refusal(self, login: Login, sent: float, refusal: RefusedError) -> None:
        """Count a refusal, unless another login has succeeded since this one was sent."""
        if self._last_success is None or self._last_success > sent or not is_wrong_password(refusal):
            return
        latest, earlier = _Refusals(now(), now(), login, str(refusal), refusal.code), self._refusals
        self._refusals = replace(latest, first=earlier.first) if earlier else latest

    def may_pass(self, refusal: RefusedError) -> bool:
        """Report whether a new password may still end this refusal. That of a client's first login is final."""
        if self._last_success is None or not is_wrong_password(refusal):
            return False
        refusals = self._refusals
        return not refusals or now() < refusals.first + _GRACE_SECONDS

    def refusal_since(self, time: float) -> RefusedError | None:
        """Return the refusal of a login after the given time, unless another login has succeeded since."""
        refusals = self._refusals
        return refusals.error() if refusals and refusals.last >= time else None
