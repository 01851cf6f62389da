"""Locks, semaphores and elections with fencing tokens, on a coordd cluster."""

from ._client import Client
from ._errors import BusyError, ClosedError, Error, LostError, RefusedError, TokenError, UnavailableError
from ._fence import Guard, Token
from ._session import Hold

__all__ = [
    "BusyError",
    "Client",
    "ClosedError",
    "Error",
    "Guard",
    "Hold",
    "LostError",
    "RefusedError",
    "Token",
    "TokenError",
    "UnavailableError",
]
