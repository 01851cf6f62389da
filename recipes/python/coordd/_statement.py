"""Notices a with statement that has ended without releasing its hold.

An exception from a signal handler, such as Celery's soft time limit, can strike after __enter__ has got the hold and
before the block begins, or after the block and before __exit__ has done anything. No try statement covers those gaps.
But the interpreter keeps the __exit__ that it has looked up for exactly as long as the statement runs. So each
statement gets an __exit__ of its own, and has ended when nothing else refers to that.

An error here must only ever delay a release. Other code can add references at any time, as gc.get_objects does, so no
count is compared with one that was measured. A statement has ended only if the count is 1: this module's own reference.
"""

from __future__ import annotations

import sys
import sysconfig
from collections.abc import Callable
from functools import partial
from types import FrameType, MethodType
from typing import Protocol, TypeVar, cast

from ._owner import enters_with_statement

F = TypeVar("F", bound=Callable[..., None])

# Whether the count is known to include the reference of a running statement. Elsewhere, no statement is watched.
# Python 3.14 borrows references to local variables without counting them, but it still owns the __exit__ that it has
# looked up. Check that for each new version. A free-threaded build adds up two counters that other threads change
# meanwhile, so its sum can be too low.
_COUNTS_ARE_RELIABLE = (
    sys.implementation.name == "cpython"
    and sys.version_info < (3, 15)
    and not sysconfig.get_config_var("Py_GIL_DISABLED")
)


class Statement:
    """One run of a with statement."""

    def __init__(self, frame: FrameType, exit_method: Callable[..., None]) -> None:
        self._line = frame.f_code, frame.f_lineno
        self._exit = (partial(exit_method),)  # Unlike a function, a partial has no frame for a traceback to keep alive.
        self._has_ended = False

    @property
    def exit(self) -> Callable[..., None]:
        return self._exit[0]

    def is_at(self, frame: FrameType) -> bool:
        return self._line == (frame.f_code, frame.f_lineno)

    def has_ended(self) -> bool:
        # A weak reference would die too early. The cycle collector clears it before it closes an abandoned generator,
        # whose finally clause may still work under the lock.
        # Passing the tuple adds no reference. Whether a plain argument adds one depends on the version of Python.
        if sys.getrefcount(*self._exit) == 1:
            self._has_ended = True
        return self._has_ended


class Statements:
    """The with statements that have looked up a lock's __exit__, and are about to call its __enter__."""

    def __init__(self) -> None:
        self._by_frame: dict[int, Statement] = {}

    def begin(self, frame: FrameType, exit_method: Callable[..., None]) -> Callable[..., None]:
        """Return the __exit__ for a frame that asks for it."""
        if not _COUNTS_ARE_RELIABLE or not enters_with_statement(frame):
            return exit_method

        statement = self._by_frame[id(frame)] = Statement(frame, exit_method)
        return statement.exit

    def take(self, frame: FrameType) -> Statement | None:
        """Return the statement of the frame that calls __enter__, unless other code than a with statement calls it."""
        statement = self._by_frame.pop(id(frame), None)

        # A statement that was interrupted before its __enter__ stays behind, and its end must not end a later hold.
        # A stray reference can make it look as if it still ran, so the caller must also be on its line.
        if not statement or not statement.is_at(frame):
            return None
        return None if statement.has_ended() else statement


class _Watched(Protocol):
    _statements: Statements


def watched(exit_method: F) -> F:
    """Decorate the __exit__ of a class whose __enter__ calls Statements.take."""
    return cast(F, _WatchedExit(exit_method))


class _WatchedExit:
    def __init__(self, method: Callable[..., None]) -> None:
        self._method = method

    def __get__(self, lock: _Watched | None, _type: type | None = None) -> Callable[..., None]:
        if lock is None:  # This is how an ExitStack asks.
            return self._method

        frame = sys._getframe()
        return lock._statements.begin(frame.f_back or frame, MethodType(self._method, lock))
