"""What the tests share. CREDENTIALS names the credentials folder of a cluster."""

import asyncio
import os
import time
import unittest
from collections.abc import Callable
from typing import Any
from unittest import mock

import coordd

AnyClient = coordd.Client | coordd.AsyncClient


def options(**changes: Any) -> dict[str, Any]:
    """Return the arguments of a client that outlasts any stall, and whose locks only a release frees."""
    return {"credentials": os.environ["CREDENTIALS"], "ttl": 600, "timeout": 120} | changes


def connect(test: unittest.TestCase, **changes: Any) -> coordd.Client:
    client = coordd.Client(**options(**changes))
    test.addCleanup(client.close)
    return client


def revoke(client: AnyClient, hold: coordd.Hold | coordd.AsyncHold) -> None:
    """End a hold in the cluster without telling its holder."""
    client._core.transport.call("holds/release", {"token": hold.token, "name": hold._grant.attempt.name}, 120)


def block_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        if time.monotonic() > deadline:
            raise AssertionError("the condition has not come true")
        time.sleep(0.01)


async def until(condition: Callable[[], object]) -> None:
    for _ in range(12_000):
        if condition():
            return
        await asyncio.sleep(0.01)
    raise AssertionError("the condition has not come true")


class Network:
    """Watches and disturbs the calls of a client."""

    def __init__(self, test: unittest.TestCase, client: AnyClient) -> None:
        self.answered: list[str] = []  # The methods of the calls.
        self.waiting: set[str] = set()  # The attempts that were told to wait.
        self.on_waiting: Callable[[], object] = lambda: None  # It is called once for each of those.
        self.on_answer: Callable[[str, dict[str, Any]], object] = lambda _method, _answer: None
        self.fail_calls = False  # Calls fail at once, as if their timeout had passed.
        self._call = client._core.transport.call
        patch = mock.patch.object(client._core.transport, "call", self._intercept)
        patch.start()
        test.addCleanup(patch.stop)

    def _intercept(self, method: str, request: dict[str, Any], *more: Any) -> tuple[dict[str, Any], float]:
        if self.fail_calls:
            raise coordd.UnavailableError("no member answers")
        answer, sent = self._call(method, request, *more)
        self.answered.append(method)
        self.on_answer(method, answer)
        if answer.get("waiting") and request["attempt"] not in self.waiting:
            self.waiting.add(request["attempt"])
            self.on_waiting()
        return answer, sent


class AsyncTest(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        asyncio.get_running_loop().set_debug(False)
        self.name = self.id()
        self.client = self.connect()
        self.network = Network(self, self.client)

    def connect(self, **changes: Any) -> coordd.AsyncClient:
        client = coordd.AsyncClient(**options(**changes))
        self.addAsyncCleanup(client.close)
        return client

    async def use(self, lock: coordd.AsyncLock | coordd.Lock) -> str:
        async with lock as hold:
            return hold.sort_key

    async def assert_freed(self) -> None:
        await self.use(self.connect().lock(self.name, wait=100))
