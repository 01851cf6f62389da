"""The check of tokens. e2e/languages runs this, with the path of recipes/fence/vectors.json in VECTORS."""

import asyncio
import json
import os
import pickle
import threading
import unittest
from dataclasses import astuple
from pathlib import Path

from coordd import DeadlockError, Guard, Token, TokenError

VECTORS = json.loads(Path(os.environ["VECTORS"]).read_bytes())


def token_of(revision: int, resource: str = "/r") -> str:
    return f"f1:000000000000cafe:0:x:{revision}::{resource}:q/{revision}"


def result_of(guard: Guard, token: str) -> str:
    try:
        with guard.admit(token):
            return "ok"
    except TokenError as error:
        return str(pickle.loads(pickle.dumps(error)).reason)


class FenceTest(unittest.TestCase):
    def test_tokens(self) -> None:
        for v in VECTORS["tokens"]:
            token = Token.parse(v["text"])
            numbers = (v["cluster"], int(v["epoch"]), v["mode"] == "s", int(v["revision"]))
            self.assertEqual(astuple(token), (*numbers, v["slot"], v["resource"], v["key"]))
            self.assertEqual(token.sort_key, v["sort_key"])

    def test_malformed(self) -> None:
        for text in [*VECTORS["malformed"], None]:
            self.assertEqual(result_of(Guard("/r"), text), "malformed", text)

    def test_names(self) -> None:
        for v in VECTORS["names"]:
            self.assertEqual(result_of(Guard(v["name"]), token_of(1, v["resource"])), "ok", v)

    def test_refusal_names_the_resource_as_it_was_given(self) -> None:
        with self.assertRaisesRegex(TokenError, r"not for /job\(1\)$"), Guard("/job(1)").admit(token_of(1)):
            pass

    def test_checks(self) -> None:
        for v in VECTORS["checks"]:
            first = Token.parse(v["steps"][0]["token"])
            guard = Guard(first.resource, slots=[first.slot])
            got = [result_of(guard, step["token"]) for step in v["steps"]]
            self.assertEqual(got, [step["result"] for step in v["steps"]], v["name"])

    def test_made_up_token_locks_nobody_out(self) -> None:
        asked = []

        def confirm(token: str) -> bool:
            asked.append(token)
            return token != token_of(999)

        guard = Guard("/r", confirm=confirm)
        got = [result_of(guard, token_of(revision)) for revision in (5, 999, 5, 6, 5)]
        self.assertEqual(got, ["ok", "stale", "ok", "ok", "stale"])
        self.assertEqual(asked, [token_of(5), token_of(999), token_of(6)])

    def test_holder_writes_while_a_higher_token_is_being_confirmed(self) -> None:
        guard: Guard = Guard("/r", confirm=lambda token: token == token_of(1) or result_of(guard, token_of(1)) == "ok")
        self.assertEqual([result_of(guard, token_of(revision)) for revision in (1, 2, 1)], ["ok", "ok", "stale"])

    def test_only_true_confirms(self) -> None:
        guard = Guard("/r", confirm=lambda _: object())  # type: ignore[arg-type, return-value]  # like a coroutine
        self.assertEqual(result_of(guard, token_of(1)), "stale")

    def test_nested_block_raises(self) -> None:
        guard = Guard("/r")
        with guard.admit(token_of(1)), self.assertRaises(DeadlockError), guard.admit(token_of(2)):
            pass
        self.assertEqual(result_of(guard, token_of(1)), "ok")

    def test_admit_decorates_a_function(self) -> None:
        guard = Guard("/r")
        double = guard.admit(token_of(1))(lambda n: 2 * n)
        self.assertEqual([double(1), double(2)], [2, 4])

        self.assertEqual(result_of(guard, token_of(2)), "ok")
        self.assertRaises(TokenError, double, 3)


async def async_result_of(guard: Guard, token: str) -> str:
    try:
        async with guard.admit(token):
            await asyncio.sleep(0)
            return "ok"
    except TokenError as error:
        return str(error.reason)


class AsyncGuardTest(unittest.IsolatedAsyncioTestCase):
    async def test_checks(self) -> None:
        for v in VECTORS["checks"]:
            first = Token.parse(v["steps"][0]["token"])
            guard = Guard(first.resource, slots=[first.slot])

            # The requests overlap, and are served in their order.
            got = await asyncio.gather(*(async_result_of(guard, step["token"]) for step in v["steps"]))
            self.assertEqual(got, [step["result"] for step in v["steps"]], v["name"])

    async def test_threads_and_tasks_exclude_each_other(self) -> None:
        guard, count = Guard("/r"), 0

        async def in_task() -> None:
            nonlocal count
            for _ in range(50):
                async with guard.admit(token_of(1)):
                    seen = count
                    await asyncio.sleep(0.0001)
                    count = seen + 1

        def in_thread() -> None:
            nonlocal count
            for _ in range(50):
                with guard.admit(token_of(1)):
                    seen = count
                    threading.Event().wait(0.0001)
                    count = seen + 1

        in_other_loop = asyncio.to_thread(asyncio.run, in_task())
        await asyncio.gather(in_task(), in_task(), in_other_loop, *(asyncio.to_thread(in_thread) for _ in range(2)))
        self.assertEqual(count, 250)

    async def test_admit_decorates_a_coroutine_function(self) -> None:
        count = 0

        @Guard("/r").admit(token_of(1))
        async def increment() -> None:
            nonlocal count
            seen = count
            await asyncio.sleep(0)
            count = seen + 1

        await asyncio.gather(increment(), increment())
        self.assertEqual(count, 2)

    async def test_overlapping_plain_blocks_raise(self) -> None:
        guard = Guard("/r")

        async def serve() -> None:
            with guard.admit(token_of(1)):
                await asyncio.sleep(0)

        first, second = await asyncio.gather(serve(), serve(), return_exceptions=True)
        self.assertIsNone(first)
        self.assertIsInstance(second, DeadlockError)

    async def test_plain_block_behind_a_waiting_task_raises(self) -> None:
        guard = Guard("/r")
        async with guard.admit(token_of(1)):
            waiter = asyncio.create_task(async_result_of(guard, token_of(1)))
            await asyncio.sleep(0)

        self.assertRaises(DeadlockError, result_of, guard, token_of(1))
        self.assertEqual(await waiter, "ok")

    async def test_nested_block_raises(self) -> None:
        guard = Guard("/r")
        async with guard.admit(token_of(1)):
            with self.assertRaises(DeadlockError):
                await async_result_of(guard, token_of(1))

    async def test_cancelled_waiter_leaves_nothing(self) -> None:
        guard = Guard("/r")
        async with guard.admit(token_of(1)):
            cancelled, behind = (asyncio.create_task(async_result_of(guard, token_of(n))) for n in (9, 2))
            await asyncio.sleep(0)
            cancelled.cancel()
        self.assertEqual(await behind, "ok")

    async def test_blocking_confirmation_does_not_stop_the_holder(self) -> None:
        served = threading.Event()
        guard = Guard("/r", confirm=lambda token: token == token_of(1) or served.wait(60))
        successor = asyncio.create_task(async_result_of(guard, token_of(2)))
        await asyncio.sleep(0)

        self.assertEqual(await async_result_of(guard, token_of(1)), "ok")
        served.set()
        self.assertEqual(await successor, "ok")

    async def test_confirmation_is_awaited(self) -> None:
        async def verify(token: str) -> bool:
            return token != token_of(999)

        for confirm in (verify, lambda token: verify(token)):
            guard = Guard("/r", confirm=confirm)
            got = [await async_result_of(guard, token_of(revision)) for revision in (5, 999, 6, 5)]
            self.assertEqual(got, ["ok", "stale", "ok", "stale"])
