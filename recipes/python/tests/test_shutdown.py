"""A deploy costs no TTL and repeats no job."""

import asyncio
import os
import subprocess
import sys
import threading
import unittest
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from datetime import datetime, timezone
from unittest import mock

from support import AsyncTest, Network, block_until, connect, until

import coordd

DUE = datetime(2024, 1, 1, tzinfo=timezone.utc)


class ShutdownTest(unittest.TestCase):
    def setUp(self) -> None:
        self.client, self.other, self.name = connect(self), connect(self), self.id()
        self.threads = ThreadPoolExecutor(8)
        self.addCleanup(self.threads.shutdown, wait=False)

        patient = mock.patch("coordd._client.CLEANUP_SECONDS", 120)  # A busy machine may need more than two seconds.
        patient.start()
        self.addCleanup(patient.stop)

    def start_job(self, work: Callable[[coordd.Hold], object]) -> Future[bool]:
        """Start a job that does its work once the shutdown has begun."""
        running = threading.Event()

        def job(hold: coordd.Hold) -> None:
            running.set()
            block_until(lambda: not self.client._core.is_open())
            work(hold)

        result = self.threads.submit(self.client.run_once, self.name, DUE, job)
        self.assertTrue(running.wait(120))
        return result

    def start_leader(self) -> Future[None]:
        leads = threading.Event()

        def lead() -> None:
            with self.client.lead(self.name + " election") as hold:
                leads.set()
                hold.sleep()

        result = self.threads.submit(lead)
        self.assertTrue(leads.wait(120))
        return result

    def is_due(self) -> bool:
        return self.other.run_once(self.name, DUE, lambda _: None, wait=100)

    def test_close_returns_when_other_threads_have_released(self) -> None:
        self.start_leader()
        self.client.close()
        self.assertIsNone(self.other.leader(self.name + " election"))

    def test_close_neither_awaits_nor_releases_the_callers_hold(self) -> None:
        with self.client.lock(self.name) as hold, mock.patch("coordd._client.block_on", side_effect=AssertionError):
            self.client.close()
            self.assertTrue(self.other.verify(hold.token, self.name))

    def test_leaders_and_waits_end_while_a_job_finishes(self) -> None:
        def work(hold: coordd.Hold) -> None:
            for stopped in leader, waiter:
                self.assertIsInstance(stopped.exception(120), coordd.ClosedError)
            self.assertIsInstance(self.threads.submit(self.client.lock("new").acquire).exception(), coordd.ClosedError)
            with self.client.lock(self.name + " item"):
                self.assertTrue(self.client.verify(hold.token, self.name))

        network, leader, job = Network(self, self.client), self.start_leader(), self.start_job(work)
        waiter = self.threads.submit(self.client.lock(self.name).acquire)
        block_until(lambda: network.waiting)

        self.client.shutdown(wait=600)
        self.assertFalse(self.other.run_once(self.name, DUE, print, wait=0))
        self.assertTrue(job.result(120))

    def test_wait_of_a_running_job_goes_on(self) -> None:
        item, network = self.other.lock(self.name + " item").acquire(), Network(self, self.client)
        job = self.threads.submit(
            self.client.run_once, self.name, DUE, lambda _: self.client.lock(self.name + " item").acquire().release()
        )
        block_until(lambda: network.waiting)

        self.client._core.shut_down(600)
        item.release()
        self.assertTrue(job.result(120))

    def test_job_that_outlasts_the_wait_is_stopped_but_keeps_its_lock(self) -> None:
        def work(hold: coordd.Hold) -> None:
            self.assertRaises(coordd.ClosedError, hold.sleep)
            self.assertIsNone(self.other.lock(self.name).try_acquire())

        job = self.start_job(work)
        self.client.shutdown(wait=0.1)
        self.assertIsInstance(job.exception(120), coordd.ClosedError)
        self.assertTrue(self.is_due())

    def test_job_that_fails_in_a_shutdown_runs_again(self) -> None:
        job = self.start_job(lambda _: 1 / 0)
        self.client.shutdown(wait=600)
        self.assertIsInstance(job.exception(120), ZeroDivisionError)
        self.assertTrue(self.is_due())

    def test_signal_handler_lets_the_job_of_its_own_thread_finish_and_the_exit_awaits_the_others(self) -> None:
        program = """if True:
            import coordd, datetime, signal, sys, threading, time
            client = coordd.Client(credentials=sys.argv[1], ttl=600, timeout=120)
            signal.signal(signal.SIGTERM, lambda *_: client.shutdown(wait=600))
            due = datetime.datetime(2024, 1, 1, tzinfo=datetime.timezone.utc)
            running, own_is_done = threading.Event(), threading.Event()

            def slow(hold):
                running.set()
                own_is_done.wait()
                time.sleep(0.3)

            threading.Thread(target=client.run_once, args=[sys.argv[2], due, slow], daemon=True).start()
            running.wait()
            assert client.run_once(sys.argv[2] + " own", due, lambda _: signal.raise_signal(signal.SIGTERM))
            own_is_done.set()
        """
        subprocess.run([sys.executable, "-c", program, os.environ["CREDENTIALS"], self.name], check=True, timeout=120)
        for name in self.name, self.name + " own":
            self.assertFalse(self.other.run_once(name, DUE, print, wait=0))

    def test_bad_wait_ends_nothing(self) -> None:
        self.assertRaises(ValueError, self.client.shutdown, -1)
        self.client.lock(self.name).acquire().release()


def work_until(began: threading.Event, may_end: threading.Event) -> None:
    began.set()
    may_end.wait()


class AsyncShutdownTest(AsyncTest):
    async def test_leader_is_cancelled_only_after_its_job(self) -> None:
        async def job(hold: coordd.AsyncHold) -> None:
            steps.append("began")
            await until(lambda: not leaderships[0].valid)
            await hold.sleep(0.1)
            steps.append("finished")

        async def scheduler() -> None:
            async with self.client.lead(self.name + " election") as leadership:
                leaderships.append(leadership)
                await self.client.run_once(self.name, DUE, job)
                await asyncio.Event().wait()

        steps: list[str] = []
        leaderships: list[coordd.AsyncHold] = []
        leader = asyncio.create_task(scheduler())
        await until(lambda: steps)

        await self.client.shutdown(wait=600)
        other = self.connect()
        self.assertEqual(steps, ["began", "finished"])
        self.assertIsNone(await other.leader(self.name + " election"))
        self.assertFalse(await other.run_once(self.name, DUE, job, wait=0))
        with self.assertRaises(coordd.ClosedError):
            await leader

    async def test_block_that_outlasts_the_wait_is_cancelled(self) -> None:
        async def work() -> None:
            async with self.client.lock(self.name):
                began.set()
                await asyncio.Event().wait()

        began = asyncio.Event()
        worker = asyncio.create_task(work())
        await began.wait()

        await self.client.shutdown(wait=0.1)
        with self.assertRaises(coordd.ClosedError):
            await worker
        await self.assert_freed()

    async def test_leader_resigns_while_an_unrelated_thread_works(self) -> None:
        async def lead() -> None:
            async with self.client.lead(self.name):
                leads.set()
                await asyncio.Event().wait()

        began, may_end, leads = threading.Event(), threading.Event(), asyncio.Event()
        self.addCleanup(may_end.set)
        request = asyncio.create_task(asyncio.to_thread(work_until, began, may_end))
        await until(began.is_set)
        request.cancel()

        leader = asyncio.create_task(lead())
        await leads.wait()
        await self.client.close()
        with self.assertRaises(coordd.ClosedError):
            await leader
        await self.use(self.connect().lead(self.name, wait=100))

    async def test_cancellation_releases_a_lock_around_a_thread_but_not_one_inside_it(self) -> None:
        def work() -> None:
            with blocking.lock(self.name + " inside"):
                work_until(began, may_end)

        async def request() -> None:
            async with self.client.lock(self.name):
                await asyncio.to_thread(work)

        blocking, began, may_end = connect(self), threading.Event(), threading.Event()
        self.addCleanup(may_end.set)
        task = asyncio.create_task(request())
        await until(began.is_set)

        task.cancel()
        await self.assert_freed()
        self.assertIsNone(await self.client.lock(self.name + " inside").try_acquire())

        may_end.set()
        await self.use(self.client.lock(self.name + " inside", wait=100))
