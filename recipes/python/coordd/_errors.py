"""The errors of this package. Each survives pickling, so it can leave a worker process."""

from typing import Literal


class Error(Exception):
    """The base of this package's errors."""


class BusyError(Error):
    """Others held the lock until the wait was over."""


class DeadlockError(Error, RuntimeError):
    """A blocking call would wait for ever, for a hold that only its own thread can release."""


class LostError(Error):
    """The hold has ended without a release. Another program may have it now."""


class ClosedError(Error):
    """The client was closed, or the hold was released."""


class UnavailableError(Error):
    """No member has answered in time."""


class RefusedError(Error):
    """The cluster has refused a request, and would do so again. code is a status code of gRPC."""

    def __init__(self, message: str, code: int = 2) -> None:
        super().__init__(message)
        self.code = code


class TokenError(Error):
    """A fencing token was refused. An incomparable one belongs to another cluster, resource or slot."""

    def __init__(self, message: str, reason: Literal["malformed", "stale", "incomparable"] = "malformed") -> None:
        super().__init__(message)
        self.reason = reason
