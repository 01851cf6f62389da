"""The API for asyncio."""

import asyncio
import inspect
import sys
import threading
import unittest
from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress
from datetime import datetime, timezone
from typing import Any
from unittest import mock

from support import AsyncTest, Network, connect, revoke, until

import coordd
from coordd._clock import now
from coordd._pool import Pool


class AsyncioTest(AsyncTest):
    def renew_often(self) -> threading.Semaphore:
        """Make the next session renew itself all the time, though it lasts long. Return a count of the renewals."""
        renewals = threading.Semaphore(0)
        patch = mock.patch("coordd._session._RENEW_WHEN_LEFT", 1)
        patch.start()
        self.addCleanup(patch.stop)
        self.network.on_answer = lambda method, _: renewals.release() if method == "sessions/renew" else None
        return renewals

    async def test_methods_count_as_coroutine_functions(self) -> None:
        lock = self.client.lock(self.name)
        for owner in (coordd.AsyncLock, lock):
            for name in ("acquire", "try_acquire", "release", "__aenter__", "__aexit__"):
                self.assertTrue(inspect.iscoroutinefunction(getattr(owner, name)), name)
        self.assertEqual(list(inspect.signature(lock.try_acquire).parameters), ["wait"])

        double = mock.create_autospec(coordd.AsyncLock, instance=True)
        await double.try_acquire(wait=1)
        double.try_acquire.assert_awaited_once_with(wait=1)

    async def test_exit_of_a_lock_that_holds_nothing_does_nothing(self) -> None:
        await self.client.lock(self.name).__aexit__(None, None, None)

    async def test_election(self) -> None:
        async with self.client.lead(self.name, "a:1") as hold:
            self.assertEqual(await self.client.leader(self.name), "a:1")
            self.assertTrue(await self.client.verify(hold.token, self.name))
        self.assertIsNone(await self.client.leader(self.name))

    async def test_blocked_loop_does_not_stop_the_renewals(self) -> None:
        renewals = self.renew_often()
        async with self.client.lock(self.name):
            for _ in range(2):
                self.assertTrue(renewals.acquire(timeout=120))

    async def test_loss_interrupts_the_block(self) -> None:
        self.renew_often()
        with self.assertRaises(coordd.LostError):
            async with self.client.lock(self.name) as hold:
                revoke(self.client, hold)
                await asyncio.sleep(120)
                self.fail("the block goes on")

    async def test_loss_interrupts_a_block_that_another_task_has_entered(self) -> None:
        self.renew_often()
        ways = asyncio.create_task, asyncio.shield, asyncio.gather, lambda enter: asyncio.wait_for(enter, 120)
        for way in ways:
            with self.assertRaises(coordd.LostError):
                async with AsyncExitStack() as stack:
                    entered = await way(stack.enter_async_context(self.client.lock(self.name)))
                    revoke(self.client, entered[0] if isinstance(entered, Sequence) else entered)
                    await asyncio.sleep(120)
                    self.fail(f"the block goes on after {way}")

    async def test_loss_spares_the_task_that_awaits_a_whole_block(self) -> None:
        async def work() -> None:
            async with self.client.lock(self.name) as hold:
                revoke(self.client, hold)
                await asyncio.sleep(120)

        self.renew_often()
        results = await asyncio.gather(work(), return_exceptions=True)
        self.assertIsInstance(results[0], coordd.LostError)

    async def test_loss_spares_the_task_that_has_awaited_a_failure(self) -> None:
        async def fail() -> None:
            holds.append(await stack.enter_async_context(self.client.lock(self.name)))
            raise ValueError

        self.renew_often()
        holds: list[coordd.AsyncHold] = []
        stack = AsyncExitStack()
        await asyncio.gather(fail(), return_exceptions=True)
        revoke(self.client, holds[0])
        with self.assertRaises(coordd.LostError):
            await holds[0].sleep(120)
        with self.assertRaises(coordd.LostError):
            await stack.aclose()

    async def test_close_spares_the_task_that_has_awaited_an_entry(self) -> None:
        async with AsyncExitStack() as stack:
            await asyncio.gather(stack.enter_async_context(self.client.lock(self.name)))
            await self.client.close()
        await self.assert_freed()

    async def test_block_that_swallows_its_cancellation_warns(self) -> None:
        self.renew_often()
        with self.assertLogs("coordd") as logs, self.assertRaises(coordd.LostError):
            async with self.client.lock(self.name) as hold:
                revoke(self.client, hold)
                with suppress(asyncio.CancelledError):
                    await asyncio.sleep(120)
                await until(lambda: "goes on although" in "".join(logs.output))

    async def test_block_without_a_task_warns(self) -> None:
        with self.assertLogs("coordd") as logs:
            async with AsyncExitStack() as stack:
                entering = asyncio.create_task(stack.enter_async_context(self.client.lock(self.name)))
                await until(lambda: "a loss cancels nothing" in "".join(logs.output))
                self.assertTrue(entering.result().valid)

    async def test_loss_cancels_nothing_outside_a_block(self) -> None:
        self.renew_often()
        with self.assertRaises(coordd.LostError):
            async with self.client.lock(self.name) as hold:
                revoke(self.client, hold)
        hold = await self.client.lock(self.name).acquire()
        revoke(self.client, hold)
        with self.assertRaises(coordd.LostError):
            await hold.sleep(120)
        with self.assertRaises(coordd.LostError):
            await hold.release()

    @unittest.skipIf(sys.version_info < (3, 11), "tasks do not count their cancellations")
    async def test_loss_does_not_swallow_a_cancellation(self) -> None:
        async def work() -> None:
            async with self.client.lock(self.name) as hold:
                revoke(self.client, hold)
                try:
                    await asyncio.sleep(120)
                finally:
                    task.cancel()
                    await asyncio.sleep(0)

        self.renew_often()
        task = asyncio.create_task(work())
        await asyncio.wait([task])
        self.assertTrue(task.cancelled())

    async def test_cancellation_during_any_call_leaves_nothing_behind(self) -> None:
        for method in ("sessions/open", "sessions/acquire", "sessions/renew", "sessions/close"):
            await self.cancel_during(method, release_reports=False)
            await until(lambda: "sessions/close" in self.network.answered)
        await self.cancel_during("sessions/release", release_reports=True)
        await self.assert_freed()

    async def cancel_during(self, method: str, *, release_reports: bool) -> None:
        def delay(called: str, answer: dict[str, Any]) -> None:
            if not release_reports:
                answer.pop("release_reports", None)
            if called == method:
                cancelled.wait(120)

        cancelled, answered = threading.Event(), self.network.answered
        answered.clear()
        self.network.on_answer = delay
        task = asyncio.create_task(self.use(self.client.lock(self.name)))
        await until(lambda: method in answered)
        await until(lambda: not task.cancel())  # AnyIO also cancels again and again.
        cancelled.set()
        self.assertTrue(task.cancelled())

    async def test_close_ends_waits_and_blocks_but_holds_until_a_block_has_ended(self) -> None:
        async def work() -> None:
            async with self.client.lock(self.name) as hold:
                try:
                    await asyncio.sleep(120)
                finally:
                    self.assertTrue(await self.connect().verify(hold.token, self.name))

        ends = asyncio.gather(work(), work(), work(), return_exceptions=True)
        await until(lambda: self.network.waiting)
        await self.client.close()
        self.assertEqual({type(end) for end in await ends}, {coordd.ClosedError})
        await self.assert_freed()

    async def test_job_runs_again_after_a_cancellation_but_not_after_an_error(self) -> None:
        async def job(_: coordd.AsyncHold) -> None:
            if error := errors.pop(0):
                raise error

        due, errors = datetime(2024, 1, 1, tzinfo=timezone.utc), [asyncio.CancelledError, KeyError, None]
        for expected in (asyncio.CancelledError, KeyError):
            with self.assertRaises(expected):
                await self.client.run_once(self.name, due, job)
        ran = [await self.client.run_once(self.name, due.replace(day=day), job) for day in (1, 2, 2)]
        self.assertEqual((ran, errors), ([False, True, False], []))

    async def test_blocking_call_does_not_wait_for_a_task_of_its_loop(self) -> None:
        blocking = connect(self)

        async def handle(wait: float | None) -> None:
            with blocking.lock(self.name, wait=wait):
                await asyncio.sleep(0)

        ends = await asyncio.gather(handle(None), handle(None), handle(100), return_exceptions=True)
        self.assertEqual([type(end) for end in ends], [type(None), coordd.DeadlockError, coordd.BusyError])
        self.assertIn("async with", str(ends[2]))

        waiter = asyncio.create_task(self.use(blocking.lock(self.name)))
        await asyncio.sleep(0)
        self.assertRaises(coordd.DeadlockError, blocking.lock(self.name).acquire)
        await waiter

    async def test_task_does_not_wait_for_its_own_block(self) -> None:
        async with self.client.lock(self.name):
            child = asyncio.create_task(self.use(self.client.lock(self.name)))
            with self.assertRaises(coordd.DeadlockError):
                await self.use(self.client.lock(self.name))
        await child
        await self.use(self.client.lock(self.name))

    async def test_wait_for_the_hold_of_a_parent_task_warns(self) -> None:
        lock = self.client.lock(self.name)
        with self.assertLogs("coordd") as logs:
            async with lock:
                children = asyncio.gather(self.use(lock), self.use(lock))
                await until(lambda: logs.output)
            await children
        self.assertEqual(len(logs.output), 1)
        self.assertIn(f"waiting for {self.name}, which the calling code holds", logs.output[0])

    async def test_wait_for_the_hold_of_another_task_does_not_warn(self) -> None:
        lock = self.client.lock(self.name)
        await self.use(lock)
        hold = await asyncio.create_task(lock.acquire())
        with self.assertNoLogs("coordd"), mock.patch("coordd._deadlock._WARN_AFTER_SECONDS", 0.01):
            self.assertIsNone(await lock.try_acquire(wait=0.5))
        await hold.release()

    def stall_releases(self) -> threading.Event:
        """Make releases wait, as they do behind others in an outage, until the returned event is set."""
        runtime = self.client._core.runtime()
        resumed = threading.Event()
        runtime.releases = Pool(runtime.scheduler, runtime.transport, "release", 1)
        runtime.releases.submit(lambda _: resumed.wait())
        self.addCleanup(resumed.set)
        return resumed

    async def test_lease_that_runs_out_after_the_work_is_no_loss(self) -> None:
        resumed = self.stall_releases()
        hold = await self.client.lock(self.name).acquire()
        release = asyncio.create_task(hold.release())
        await asyncio.sleep(0)
        with mock.patch("coordd._session.now", return_value=now() + 600):
            self.assertFalse(hold.valid)
        resumed.set()
        await release

    async def test_cancelled_block_leaves_a_slow_release_to_the_client(self) -> None:
        async def work() -> None:
            async with self.client.lock(self.name) as hold:
                task.cancel()
                await hold.sleep()

        resumed = self.stall_releases()
        task = asyncio.create_task(work())
        await until(task.cancelled)
        resumed.set()
        await self.assert_freed()

    async def test_blocking_call_waits_for_another_thread(self) -> None:
        blocking = connect(self)
        hold = await asyncio.to_thread(blocking.lock(self.name).acquire)
        Network(self, blocking).on_waiting = hold.release
        with blocking.lock(self.name):
            pass

    async def test_blocking_reader_does_not_wait_behind_a_writer_that_waits_for_its_loop(self) -> None:
        async with self.client.lock(self.name, shared=True):
            writer = asyncio.create_task(asyncio.to_thread(asyncio.run, self.use(self.client.lock(self.name))))
            await until(lambda: self.network.waiting)
            self.assertRaises(coordd.DeadlockError, connect(self).lock(self.name, shared=True).acquire)
        await writer
