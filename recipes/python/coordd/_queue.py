"""The queues inside a client. They belong to its scheduler."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from ._future import Future
from ._request import Request

_MAX_ADMITTED = 8


@dataclass(eq=False)
class Waiter:
    request: Request
    queue: Queue
    admitted: Future[bool] = field(default_factory=Future)  # Whether it may ask the cluster, or is rejected.
    blocked: bool = False  # The cluster has answered that it must wait.


class Queue:
    """The waiters for one name, in order. Only the first ones ask the cluster; the others have no session yet.

    A waiter leaves at its grant, and the next one joins the cluster's queue behind the other hosts. So the cluster
    alone decides who holds, and how many at once.
    """

    def __init__(self) -> None:
        self.size = 0
        self._admitted: list[Waiter] = []
        self._behind: OrderedDict[Waiter, None] = OrderedDict()
        self._overdue: OrderedDict[Waiter, None] = OrderedDict()  # These are in _behind too.

    def add(self, waiter: Waiter) -> None:
        self.size += 1
        self._behind[waiter] = None
        self._admit()

    def remove(self, waiter: Waiter) -> None:
        self.size -= 1
        self._dequeue(waiter)
        if waiter in self._admitted:
            self._admitted.remove(waiter)
        self._admit()

    def blocked(self) -> bool:
        """Report whether all who ask the cluster must wait, and so all behind them."""
        return all(waiter.blocked for waiter in self._admitted)

    def note_overdue(self, waiter: Waiter) -> None:
        """Give a waiter whose time is up the next try, unless an answer to another one rejects it before."""
        self._overdue[waiter] = None

    def note_waiting(self, waiter: Waiter) -> None:
        waiter.blocked = True
        self._reject_overdue(lambda _: True)

    def note_granted(self, request: Request) -> None:
        self._reject_overdue(request.excludes)

    def note_busy(self, request: Request) -> None:
        """Pass a failed try on to those who ask for the same. A reader or a smaller weight may still fit."""
        self._reject_overdue(lambda other: (other.shared, other.weight) == (request.shared, request.weight))

    def _reject_overdue(self, must_wait: Callable[[Request], bool]) -> None:
        for waiter in [waiter for waiter in self._overdue if must_wait(waiter.request)]:
            self._dequeue(waiter)
            waiter.admitted.set(False)

    def _admit(self) -> None:
        while self._behind:
            waiter = next(iter(self._overdue or self._behind))
            if not self._has_room(waiter.request):
                return
            self._dequeue(waiter)
            self._admitted.append(waiter)
            waiter.admitted.set(True)

    def _dequeue(self, waiter: Waiter) -> None:
        self._behind.pop(waiter, None)
        self._overdue.pop(waiter, None)

    def _has_room(self, request: Request) -> bool:
        """Readers in a row may ask at once, because their order does not matter."""
        together = all(request.shared and other.request.shared and not other.blocked for other in self._admitted)
        return together and len(self._admitted) < _MAX_ADMITTED


class Queues:
    """Has a queue for each name that has waiters."""

    def __init__(self) -> None:
        self._queues: dict[tuple[str, str], Queue] = {}

    @contextmanager
    def join(self, request: Request) -> Iterator[Waiter]:
        queue = self._queues.setdefault(request.key, Queue())
        waiter = Waiter(request, queue)
        queue.add(waiter)
        try:
            yield waiter
        finally:
            queue.remove(waiter)
            if not queue.size:
                del self._queues[request.key]
