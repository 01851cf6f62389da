"""What a free lock costs, and what the answer to its release means."""

import asyncio
import threading
from typing import Any
from unittest import mock

from support import AsyncTest, Network, connect, revoke, until

import coordd

OPEN, ACQUIRE, RENEW, RELEASE, CLOSE = (f"sessions/{call}" for call in ("open", "acquire", "renew", "release", "close"))


class IdleSessionTest(AsyncTest):
    async def test_free_lock_is_two_calls(self) -> None:
        await self.use(self.client.lock(self.name))
        await self.use(self.client.lock(self.name, shared=True))
        await self.client.close()
        self.assertEqual(self.network.answered, [OPEN, *[ACQUIRE, RELEASE] * 2, CLOSE])

    async def test_idle_session_serves_any_recipe_and_name(self) -> None:
        await self.use(self.client.lock(self.name))
        await self.use(self.client.lock(f"{self.name} 2"))
        await self.use(self.client.semaphore(f"{self.name} 3", limit=1))
        await self.use(self.client.lead(f"{self.name} 4"))
        self.assertEqual(self.network.answered, [OPEN, *[ACQUIRE, RELEASE] * 4])

    async def test_session_ends_after_64_holds(self) -> None:
        for i in range(64):
            await self.use(self.client.lock(f"{self.name} {i}"))
        await until(lambda: CLOSE in self.network.answered)

        await self.use(self.client.lock(self.name))
        self.assertEqual(self.network.answered, [OPEN, *[ACQUIRE, RELEASE] * 64, CLOSE, OPEN, ACQUIRE, RELEASE])

    def test_end_of_a_blocking_client_closes_its_idle_session(self) -> None:
        for end in coordd.Client.close, coordd.Client.shutdown:
            client = connect(self)
            network = Network(self, client)
            for _ in range(2):
                with client.lock(self.name):
                    pass
            end(client)
            self.assertEqual(network.answered, [OPEN, *[ACQUIRE, RELEASE] * 2, CLOSE])

    async def test_idle_session_is_closed_instead_of_renewed(self) -> None:
        due = threading.Event()
        async with self.client.lock(self.name) as hold:
            session = hold._grant.attempt.session
        session.discarded.subscribe(due.set)
        self.assertFalse(due.is_set())

        with mock.patch("coordd._scheduler.now", lambda: session.deadline - 300):
            await until(due.is_set)
        await until(lambda: CLOSE in self.network.answered)
        self.assertNotIn(RENEW, self.network.answered)

    async def test_idle_session_is_left_to_expire_in_an_outage(self) -> None:
        async with self.client.lock(self.name) as hold:
            session = hold._grant.attempt.session
        self.network.fail_calls = True
        self.client._core.close_sessions()
        await until(session.closed.done)
        await until(lambda: not self.client._core.runtime().scheduler._waits)

    async def test_try_replaces_idle_sessions_that_have_ended(self) -> None:
        async with self.client.lock(self.name) as one, self.client.lock(self.name + " other") as other:
            pass
        for hold in one, other:
            self.client._core.transport.call(CLOSE, {"session": hold._grant.attempt.session.id}, 120)
        await self.use(self.client.lock(self.name, wait=0))

    async def test_try_replaces_an_idle_session_that_is_denied(self) -> None:
        await self.try_after_refusal(coordd.RefusedError("permission denied", 7))

    async def test_try_replaces_an_idle_session_that_is_over_a_limit(self) -> None:
        await self.try_after_refusal(coordd.RefusedError("too many keys", 8))

    async def try_after_refusal(self, refusal: coordd.RefusedError) -> None:
        async with self.client.lock(self.name) as hold:
            forbidden = hold._grant.attempt.session.id
        call = self.client._core.transport.call

        def deny(method: str, request: dict[str, Any], *more: Any) -> tuple[dict[str, Any], float]:
            if request.get("session") == forbidden:
                raise refusal
            return call(method, request, *more)

        with mock.patch.object(self.client._core.transport, "call", deny):
            await self.use(self.client.lock(self.name, wait=0))


class ReleaseTest(AsyncTest):
    def repeat_releases(self) -> None:
        """Act like a proxy that sends each release twice, and passes on the second answer."""
        call = self.client._core.transport.call

        def repeat(method: str, *more: Any) -> tuple[dict[str, Any], float]:
            if method == RELEASE:
                call(method, *more)
            return call(method, *more)

        patch = mock.patch.object(self.client._core.transport, "call", repeat)
        patch.start()
        self.addCleanup(patch.stop)

    async def break_and_release(self) -> None:
        with self.assertRaisesRegex(coordd.LostError, "broken"):
            async with self.client.lock(self.name) as hold:
                await asyncio.to_thread(revoke, self.client, hold)

    async def test_repetition_neither_invents_nor_hides_a_loss(self) -> None:
        self.repeat_releases()
        await self.use(self.client.lock(self.name))
        await self.break_and_release()

    async def test_end_of_the_session_is_a_loss(self) -> None:
        with self.assertRaises(coordd.LostError):
            async with self.client.lock(self.name) as hold:
                self.client._core.transport.call(CLOSE, {"session": hold._grant.attempt.session.id}, 120)

    async def test_earlier_members_are_asked_before_the_release(self) -> None:
        self.network.on_answer = lambda _, answer: answer.pop("release_reports", None)
        await self.use(self.client.lock(self.name))
        self.assertEqual(self.network.answered, [OPEN, ACQUIRE, RENEW, CLOSE])
        await self.break_and_release()

    async def test_release_without_a_record_ends_the_session(self) -> None:
        self.network.on_answer = lambda _, answer: answer.pop("held_revision", None)
        await self.use(self.client.lock(self.name))
        await until(lambda: CLOSE in self.network.answered)
        await self.break_and_release()
