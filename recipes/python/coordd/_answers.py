"""What the answers and failures of a member mean."""

import json
import re
import shlex
import ssl
from typing import Any

from ._errors import RefusedError

JSON = dict[str, Any]

# These are status codes of gRPC.
INVALID_ARGUMENT = 3
NOT_FOUND = 5
ALREADY_EXISTS = 6
PERMISSION_DENIED = 7
RESOURCE_EXHAUSTED = 8
FAILED_PRECONDITION = 9
ABORTED = 10
OUT_OF_RANGE = 11
UNIMPLEMENTED = 12
UNAUTHENTICATED = 16

_REFUSALS = (
    INVALID_ARGUMENT,
    NOT_FOUND,
    ALREADY_EXISTS,
    PERMISSION_DENIED,
    RESOURCE_EXHAUSTED,
    FAILED_PRECONDITION,
    ABORTED,
    OUT_OF_RANGE,
    UNAUTHENTICATED,
)
_GATEWAY_STATUSES = (502, 503, 504)
_NAME_FIELDS = ("name", "lock", "shared_lock", "semaphore", "election")
_START_SLOTS = "starting"  # This semaphore belongs to locksmith, and no prefix permits it.


class UnknownCallError(ConnectionError):
    """A member does not know a call. Another one may, as during an upgrade."""


def decode(status: int, body: bytes) -> JSON:
    """Return the answer in a response. Raise RefusedError, or ConnectionError if another member may do better."""
    try:
        answer = json.loads(body)
    except ValueError:
        answer = None
    if not isinstance(answer, dict):
        answer = {}
    elif status == 200:
        return answer
    code, message = answer.get("code", 0), str(answer.get("message", f"HTTP {status}: {body[:100]!r}"))
    if status in _GATEWAY_STATUSES or (code == RESOURCE_EXHAUSTED and "too many" in message):  # Overload passes.
        raise ConnectionError(message)
    if code == UNIMPLEMENTED or (status == 404 and (code != NOT_FOUND or message == "Not Found")):
        raise UnknownCallError(f"it does not know this call (HTTP {status}): it is etcd, or an older coordd")
    raise RefusedError(message, code) if code in _REFUSALS else ConnectionError(message)


def wants_login(refusal: RefusedError) -> bool:
    return refusal.code == UNAUTHENTICATED or str(refusal).endswith(("user name is empty", "auth store is old"))


def is_wrong_password(refusal: RefusedError) -> bool:
    return refusal.code == INVALID_ARGUMENT and "authentication failed" in str(refusal)


def is_foreign_token(refusal: RefusedError) -> bool:
    """Report whether a text is no fencing token of the name that it was verified for."""
    return "no token of that" in str(refusal) or "malformed token" in str(refusal)


def is_certificate_failure(failure: BaseException | None) -> bool:
    """Report whether one side does not accept the other's certificate. Waiting does not mend that."""
    if isinstance(failure, ssl.SSLCertVerificationError):
        return True
    return isinstance(failure, ssl.SSLError) and bool(re.search("ALERT_.*(CERTIFICATE|UNKNOWN_CA)", str(failure)))


def with_grant(denial: RefusedError, request: JSON, user: str) -> RefusedError:
    """Add the command that permits a request to its denial."""
    name = next((request[field] for field in _NAME_FIELDS if field in request), None)
    if name is None:
        return denial
    right = ["--locks"] if request.get("semaphore") == _START_SLOTS else ["--lock-prefix", f"{name}/"]
    command = shlex.join(["coordctl", "credentials", "grant", user or "USER", *right])
    return RefusedError(f"{denial}: an administrator permits this name with `{command}`", denial.code)
