"""Queues, outages and warnings. Both APIs share this logic, and tasks are cheaper than threads."""

import asyncio
import ssl
import threading
from collections.abc import Iterable
from dataclasses import replace
from typing import Any
from unittest import mock

from support import AsyncTest, Network, revoke, until

import coordd
from coordd._attempt import Attempt
from coordd._pool import Pool


async def error_types(locks: Iterable[coordd.AsyncLock]) -> set[type]:
    ends = asyncio.gather(*(lock.acquire() for lock in locks), return_exceptions=True)
    return {type(end) for end in await asyncio.wait_for(ends, 120)}


def unreachable(client: coordd.AsyncClient, error: type[OSError] = ConnectionRefusedError) -> Any:
    return mock.patch.object(client._core.transport, "_try", side_effect=error("it is away"))


class QueueTest(AsyncTest):
    async def test_waiters_keep_their_order_and_let_another_host_in(self) -> None:
        other = self.connect()
        its_network = Network(self, other)
        async with other.lock(self.name):
            waiters = [asyncio.create_task(self.use(self.client.lock(self.name))) for _ in range(1000)]
            await until(lambda: self.network.waiting)
            stranger = asyncio.create_task(self.use(other.lock(self.name)))
            await until(lambda: its_network.waiting)
            late = (self.client.lock(self.name, wait=wait) for wait in (0, 0.01))
            self.assertEqual(await error_types(late), {coordd.BusyError})
            for waiter in waiters[3:-3]:
                waiter.cancel()
            await asyncio.wait(waiters[3:-3])
            self.assertEqual(self.network.answered.count("sessions/open"), 1)
        keys = await asyncio.gather(waiters[0], stranger, *waiters[1:3], *waiters[-3:])
        self.assertEqual(keys, sorted(set(keys)))

    async def test_higher_limit_raises_that_of_an_idle_semaphore(self) -> None:
        await self.use(self.client.semaphore(self.name, limit=2))
        async with self.client.semaphore(self.name, limit=5, weight=4, wait=0):
            await self.use(self.client.semaphore(self.name, limit=5, wait=0))

    async def test_shortest_wait_gets_what_is_free(self) -> None:
        locks = [self.client.lock(self.name, shared=True, wait=0) for _ in range(10)]
        locks += [self.client.semaphore(self.name + " slots", limit=4, wait=wait) for wait in (None, 0, 0, 0)]
        await asyncio.gather(*(lock.acquire() for lock in locks))
        await asyncio.gather(*(lock.release() for lock in locks))

    async def test_limit_of_a_wait_applies_while_the_queue_moves(self) -> None:
        self.network.on_answer = lambda *_: queued.wait(120)
        queued = threading.Event()
        locks = [self.client.lock(self.name, wait=wait) for wait in (None, None, 0)]
        ends = asyncio.gather(*map(self.use, locks), return_exceptions=True)
        await asyncio.sleep(0)
        queued.set()
        self.assertEqual([type(end) for end in await ends], [str, str, coordd.BusyError])

    async def test_refusal_of_one_waiter_spares_the_next(self) -> None:
        locks = [self.client.semaphore(self.name, limit=1, weight=weight) for weight in (2, 1)]
        ends = await asyncio.gather(*map(self.use, locks), return_exceptions=True)
        self.assertEqual([type(end) for end in ends], [coordd.RefusedError, str])

    async def test_waits_that_use_all_their_connections_starve_nothing(self) -> None:
        runtime, finished = self.client._core.runtime(), threading.Event()
        runtime.polls = Pool(runtime.scheduler, runtime.transport, "poll", 1)
        runtime.polls.submit(lambda _: finished.wait())
        self.addCleanup(finished.set)
        async with self.client.lock(self.name):
            self.assertEqual(await error_types([self.client.lock(self.name, wait=0.5)]), {coordd.BusyError})

    async def test_warning_is_logged_once_during_the_wait(self) -> None:
        with self.assertLogs("coordd") as logs:
            async with self.client.lock(self.name):
                self.network.on_answer = lambda _, answer: answer.update(warnings=["100%s odd"])
                waiter = asyncio.create_task(self.use(self.client.lock(self.name)))
                await until(lambda: logs.output)
            await waiter
        self.assertEqual(logs.output, ["WARNING:coordd:100%s odd"])


class SharedSessionTest(AsyncTest):
    async def asyncSetUp(self) -> None:
        await super().asyncSetUp()
        patch = mock.patch.multiple("coordd._session", _MAX_UNSHARED_SESSIONS=0, _MAX_CLAIMS_EVER=3, _RENEW_WHEN_LEFT=1)
        patch.start()
        self.addCleanup(patch.stop)
        neighbour = await self.client.lock(self.name + " neighbour").acquire()
        self.addAsyncCleanup(neighbour.release)  # This raises if the test has harmed it.

    async def test_session_serves_few_attempts(self) -> None:
        opened = []
        for suffix in "aabc":
            await self.use(self.client.lock(self.name + suffix))
            opened.append(self.network.answered.count("sessions/open"))
            await until(lambda: self.network.answered.count("sessions/close") == opened[-1] - 1)
        self.assertEqual(opened, [1, 1, 2, 3])

    async def test_loss_concerns_one_hold(self) -> None:
        with self.assertRaisesRegex(coordd.LostError, "broken"):
            async with self.client.lock(self.name) as hold:
                revoke(self.client, hold)
                await asyncio.sleep(120)
                self.fail("the block goes on")

    async def test_unconfirmed_release_is_repeated(self) -> None:
        async with self.client.lock(self.name):
            self.network.fail_calls = True
        self.network.fail_calls = False
        await self.assert_freed()

    async def test_refused_name_is_not_released_again_and_again(self) -> None:
        with (
            mock.patch.object(Attempt, "discard", autospec=True, side_effect=Attempt.discard) as discard,
            self.assertRaises(coordd.RefusedError),
        ):
            await self.use(self.client.lock("x" * 2000))
        self.assertTrue(discard.call_args.args[0]._released)

    async def test_waiter_that_gives_up_leaves_the_queue(self) -> None:
        async with self.connect().lock(self.name):
            waiter = asyncio.create_task(self.use(self.client.lock(self.name)))
            await until(lambda: self.network.waiting)
            waiter.cancel()
            await asyncio.wait([waiter])
        await self.assert_freed()


class OutageTest(AsyncTest):
    async def test_waiters_fail_together(self) -> None:
        client = self.connect(timeout=0.5)  # One after another, they would outlast error_types.
        with unreachable(client):
            self.assertEqual(await error_types(client.lock(self.name) for _ in range(500)), {coordd.UnavailableError})

    async def test_wait_goes_on_and_says_why(self) -> None:
        client = self.connect(wait_through_outages=True)
        runtime = client._core.runtime()
        impatient = mock.patch.object(runtime, "options", replace(runtime.options, timeout=0.1))
        with self.assertLogs("coordd") as logs, unreachable(client), impatient:
            waiters = asyncio.gather(*(self.use(client.lock(self.name)) for _ in range(3)))
            await until(lambda: logs.output)
            limited = (client.lock(self.name, wait=wait) for wait in (0, 0.3))
            self.assertEqual(await error_types(limited), {coordd.UnavailableError})
        await waiters
        self.assertEqual(len(logs.output), 1)
        self.assertRegex(logs.output[0], "still waiting for .*it is away")

    async def test_wait_ends_at_its_limit_rather_than_the_timeout(self) -> None:
        client = self.connect(wait_through_outages=True, timeout=600)
        with unreachable(client):
            self.assertEqual(await error_types([client.lock(self.name, wait=0.1)]), {coordd.UnavailableError})

    async def test_outage_ends_an_overdue_wait_after_half_of_the_timeout(self) -> None:
        client = self.connect(timeout=600)
        runtime = client._core.runtime()
        with unreachable(client, TimeoutError):
            single_try = asyncio.create_task(self.use(client.lock(self.name + " try", wait=0)))
            waiters = asyncio.gather(error_types(client.lock(self.name, wait=0.1) for _ in range(3)))
            await until(lambda: runtime.transport.outage)
            await asyncio.sleep(1.5)
            self.assertFalse(waiters.done())
            with mock.patch.object(runtime, "options", replace(runtime.options, timeout=3)):  # Calls keep their 600 s.
                self.assertIn({coordd.UnavailableError}, await waiters)
        await single_try

    async def test_refusals_are_no_outage(self) -> None:
        client = self.connect(wait_through_outages=True, password="wrong")
        self.assertEqual(await error_types([client.lock(self.name)]), {coordd.RefusedError})
        client = self.connect(wait_through_outages=True, timeout=0.1)
        with unreachable(client, ssl.SSLCertVerificationError):
            self.assertEqual(await error_types([client.lock(self.name)]), {coordd.UnavailableError})
