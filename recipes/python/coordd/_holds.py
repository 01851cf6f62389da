"""Tells apart the holds of a lock object that threads and tasks share.

Neither __exit__ nor release has an argument that names the hold, and to release the wrong one would let a second
holder in. Like Future, these classes rely on atomic operations, because signal handlers and forks use them.
"""

from __future__ import annotations

import inspect
import itertools
import threading
from dataclasses import dataclass
from types import CodeType, FrameType
from typing import Generic, TypeVar

from ._grant import BaseHold
from ._owner import Caller, current_caller, stack
from ._request import Request

T = TypeVar("T")

_CONTEXT_METHODS = ("__enter__", "__exit__", "__aenter__", "__aexit__")

_SUSPENDS = inspect.CO_GENERATOR | inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR

# A function's frame is kept, so that no later call gets its address. A generator's frame is not: its variables could
# keep an abandoned generator alive, and with it the hold.
_FrameID = FrameType | tuple[int, CodeType]


def _statement_frame() -> _FrameID | None:
    """Identify the frame of the with statement that is entered or left, also through a wrapper or an ExitStack."""
    for frame in stack(inspect.currentframe()):
        module = frame.f_globals.get("__name__")
        if module not in (__name__, "contextlib") and frame.f_code.co_name not in _CONTEXT_METHODS:
            return (id(frame), frame.f_code) if frame.f_code.co_flags & _SUSPENDS else frame
    return None


@dataclass(frozen=True, eq=False)
class _Block(Generic[T]):
    frame: _FrameID | None
    caller: Actor
    value: T


class Blocks(Generic[T]):
    """Keeps a value for each open with statement. Only the methods of a context manager may call enter and leave.

    A statement is known by its frame, because a generator can enter it on one thread and leave it on another. If
    different functions enter and leave a block, the thread or task decides.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._open: dict[_Block[T], None] = {}  # The innermost block of a frame comes last.

    def enter(self, value: T) -> None:
        self._open[_Block(_statement_frame(), current_actor(), value)] = None

    def leave(self, holds: Holds) -> T | None:
        """Return the value of the block that ends, or None if the caller has entered none, as with ExitStack.push."""
        blocks = list(self._open.copy())
        frame = _statement_frame()
        caller = current_actor()
        own = [block for block in blocks if block.frame == frame]
        if not own:
            own = [block for block in blocks if block.caller is caller]
        if not own and (holds.acquired_by(caller) or not blocks):
            return None
        if not own and holds.is_reused:  # The caller may have failed to enter.
            raise RuntimeError(f"other threads or tasks have entered the blocks of {self._name}: use hold.release()")
        block = (own or blocks)[-1]
        del self._open[block]
        return block.value


Actor = Caller | FrameType


def current_actor() -> Actor:
    """Return the running task or thread. In a pool, whose jobs share threads, return the job's frame."""
    caller = current_caller()
    if isinstance(caller, threading.Thread):
        for frame in stack(inspect.currentframe()):
            if frame.f_globals.get("__name__") == "concurrent.futures.thread":
                return frame
    return caller


@dataclass
class Use:
    """Who asks for a hold, and how."""

    caller: Actor
    by_block: bool
    has_nested_use: bool = False


class Holds:
    """The holds of a lock object that are not released yet, including lost ones."""

    def __init__(self, request: Request) -> None:
        self._request = request
        self._holders: dict[BaseHold, Use] = {}
        self._uses = itertools.count()
        self.is_reused = False
        self._is_transferable = True
        self._was_acquired = False

    def begin_use(self, *, by_block: bool = False, transferable: bool = True) -> Use:
        """Note that the caller asks for a hold."""
        if next(self._uses) > 0:
            self.is_reused = True
        if self.is_reused or not transferable:
            self._is_transferable = False
        use = Use(current_actor(), by_block)
        for outer in self._holders.copy().values():
            if outer.by_block and outer.caller is use.caller:
                outer.has_nested_use = True
        return use

    def add(self, hold: BaseHold, use: Use) -> None:
        self._was_acquired = True
        self._holders[hold] = use
        hold._grant.finished.subscribe(lambda: self._holders.pop(hold, None))

    def acquired_by(self, caller: Actor) -> list[BaseHold]:
        """Return the holds that the caller has got outside of with statements, the latest last."""
        return [hold for hold, use in self._holders.copy().items() if use.caller is caller and not use.by_block]

    def to_exit(self, entered: BaseHold | None, caller: Actor) -> BaseHold | None:
        """Return the hold that the end of a block releases. entered is the hold with which the block began."""
        acquired = self.acquired_by(caller)
        if not entered:
            return acquired[-1] if acquired else self.to_release(caller)
        if entered not in self._holders and acquired and acquired[-1].sort_key > entered.sort_key:
            return acquired[-1]  # The block has released the lock, and acquired it again.
        return entered

    def to_release(self, caller: Actor) -> BaseHold | None:
        """Return the hold that the caller of release means, or None if all are released. Raise if that is in doubt."""
        name = self._request.name
        if not self._was_acquired:
            raise RuntimeError(f"{name} was not acquired")
        holders = {hold: use for hold, use in self._holders.copy().items() if not hold._grant.inherited()}
        if not holders:
            return None
        # An exclusive lock has one real hold. A lost one beside it must not keep the real holder from releasing.
        if len(holders) > 1 and not self._request.excludes(self._request):
            raise RuntimeError(f"{name} has several holds: call release on the hold that acquire has returned")
        # An object with a single use stands for its hold, and may be handed to another thread or task.
        own = [hold for hold, use in holders.items() if use.caller is caller or self._is_transferable]
        if not own:
            raise RuntimeError(f"another thread or task has acquired {name}: only hold.release() releases its hold")
        if holders[own[-1]].has_nested_use:  # The call may be the cleanup of a nested acquire that has failed.
            raise RuntimeError(f"an enclosing block holds {name}: only its end or hold.release() releases that hold")
        return own[-1]
