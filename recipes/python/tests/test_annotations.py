"""The library never evaluates the annotations of a caller's function. Since Python 3.14, they need not be valid."""

import sys
from datetime import datetime, timezone
from functools import partial
from typing import Any

from support import AsyncTest, connect, until

import coordd

DUE = datetime(2024, 1, 1, tzinfo=timezone.utc)

# Evaluating these annotations raises NameError, AttributeError and TypeError.
SOURCE = """
import functools, os

def plain(argument: Missing = None) -> os.Missing:
    calls.append(argument)
    return True

async def coroutine(argument: int[str] = None) -> Missing:
    return plain(argument)

@functools.wraps(plain)
def wrapped(*arguments):
    return plain(*arguments)

class Service:
    def __call__(self, argument: int[str] = None) -> Missing | None:
        return plain(argument)

def needs_two(first: Missing, second: Missing): ...
"""


class AnnotationTest(AsyncTest):
    def setUp(self) -> None:
        self.calls: list[object] = []
        self.module: dict[str, Any] = {"calls": self.calls}
        header = "" if sys.version_info >= (3, 14) else "from __future__ import annotations"
        exec(header + SOURCE, self.module)

        self.plain, self.coroutine, service = self.module["plain"], self.module["coroutine"], self.module["Service"]()
        self.functions = [self.plain, self.module["wrapped"], partial(self.plain), service, service.__call__]

    async def test_jobs(self) -> None:
        client = connect(self)
        for i, job in enumerate(self.functions):
            self.assertTrue(client.run_once(f"{self.name} {i}", DUE, job))
        self.assertTrue(await self.client.run_once(self.name, DUE, self.coroutine))
        self.assertEqual(len(self.calls), len(self.functions) + 1)

    async def test_arguments_are_still_checked(self) -> None:
        self.assertRaisesRegex(TypeError, "must take 1 argument", coordd.Client, notify=self.module["needs_two"])

    async def test_notify(self) -> None:
        for notify in self.functions:
            await self.use(self.connect(notify=notify).lock(self.name))
        await until(lambda: len(self.calls) >= 2 * len(self.functions))  # "holding" and "released"

    async def test_on_stop(self) -> None:
        client = connect(self)
        with client.lock(self.name) as hold:
            for callback in self.functions:
                hold.on_stop(callback)
            client.close()
        self.assertEqual(len(self.calls), len(self.functions))

    async def test_confirm(self) -> None:
        async with self.client.lock("annotations") as hold:
            for confirm in *self.functions, self.coroutine:
                async with coordd.Guard("/coordd/locks/annotations", confirm=confirm).admit(hold.token):
                    self.assertEqual(self.calls.pop(), hold.token)

    async def test_decorators(self) -> None:
        lock, guard = connect(self).lock("decorators"), coordd.Guard("/coordd/locks/decorators")
        self.assertTrue(lock(self.plain)())
        self.assertTrue(await lock(self.coroutine)())

        async with lock as hold:
            self.assertTrue(guard.admit(hold.token)(self.plain)())
            self.assertTrue(await guard.admit(hold.token)(self.coroutine)())
