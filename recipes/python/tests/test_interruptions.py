"""A with statement releases its hold wherever an exception from a signal handler strikes."""

import gc
import os
import signal
import subprocess
import sys
import threading
import time
import unittest
from collections import Counter
from collections.abc import Callable, Generator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import datetime, timezone
from functools import partial
from types import CodeType, FrameType
from typing import Any
from unittest import mock

from support import block_until, connect

import coordd
from coordd._grant import _STATEMENT_POLL_SECONDS


class SoftTimeLimitError(Exception):
    pass


Step = tuple[CodeType, int, int]  # A function, a line, and how often that line has run before.


def trace_steps(work: Callable[[], object], strike_at: Step | None = None) -> list[Step]:
    """Return the steps that work takes. At the given one, raise an exception in it."""
    steps: list[Step] = []
    runs: Counter[tuple[CodeType, int]] = Counter()

    def trace(frame: FrameType, event: str, _: object) -> Any:
        if event == "line":
            line = frame.f_code, frame.f_lineno
            steps.append((*line, runs[line]))
            runs[line] += 1
            if steps[-1] == strike_at:
                raise SoftTimeLimitError
        return trace

    sys.settrace(trace)
    try:
        work()
    except SoftTimeLimitError as error:
        kept_errors.append(error)
    finally:
        sys.settrace(None)
    return steps


kept_errors: list[BaseException] = []  # An error tracker keeps tracebacks, and so all their frames.


def strike_in(method: str) -> None:
    """Raise an exception at the start of the next call of a method of Lock."""

    def trace(frame: FrameType, *_: object) -> None:
        if frame.f_code.co_name == method and frame.f_globals["__name__"] == "coordd._client":
            raise SoftTimeLimitError

    sys.settrace(trace)


def find_exits(lock: coordd.Lock) -> list[object]:
    """Return the objects that stand for the lock's __exit__, as a memory profiler finds them."""
    partials = (each for each in gc.get_objects() if type(each) is partial)
    return [each for each in partials if getattr(each.func, "__self__", None) is lock]


class InterruptionCase(unittest.TestCase):
    def setUp(self) -> None:
        self.client, self.other = connect(self), connect(self)
        self.addCleanup(kept_errors.clear)
        self.addCleanup(sys.settrace, None)

        # Python ignores an exception in a finalizer, so no statement sees that one.
        report = sys.unraisablehook
        self.addCleanup(setattr, sys, "unraisablehook", report)
        sys.unraisablehook = lambda ignored: ignored.exc_type is SoftTimeLimitError or report(ignored)

    def assert_free(self, names: list[str]) -> None:
        for name in names:
            with self.subTest(name), self.other.lock(name, wait=60):
                pass


class InterruptionTest(InterruptionCase):
    def test_exception_at_each_line(self) -> None:
        def task() -> None:
            with self.client.lock(names[-1]):
                pass

        names = [f"{self.id()} first"]
        task()
        with ThreadPoolExecutor(1) as thread:  # A tracer that raises can spoil its thread's sys.exc_info.
            steps = thread.submit(trace_steps, task).result()
            for step in (step for step in steps if step[2] < 4):  # Further rounds of a loop show nothing new.
                names.append(f"{self.id()} {len(names)}")
                thread.submit(trace_steps, task, step).result()

        self.assertGreater(len(kept_errors), 200)
        self.assert_free(names)

    def test_retry_of_the_same_lock_is_no_deadlock(self) -> None:
        lock = self.client.lock(self.id())
        for _ in range(2):
            strike_in("__exit__")
            with self.assertRaises(SoftTimeLimitError), lock:
                pass

        self.assert_free([self.id()])
        self.assertEqual(lock._blocks._open, {})

    def test_job_is_recorded_although_the_wait_for_that_is_interrupted(self) -> None:
        def delay_record(method: str, *more: Any) -> Any:
            if method == "sessions/finishrun":
                block_until(lambda: holds[0]._grant.background)
                signal.pthread_kill(main, signal.SIGINT)
                block_until(lambda: not holds[0].valid)
                time.sleep(0.1)  # A release that does not wait overtakes the record now.
            return call(method, *more)

        signal.signal(signal.SIGINT, signal.default_int_handler)
        transport, main = self.client._core.transport, threading.get_ident()
        holds: list[coordd.Hold] = []
        call = transport.call
        mock.patch.object(transport, "call", delay_record).start()
        due = datetime(2024, 1, 1, tzinfo=timezone.utc)

        self.assertRaises(KeyboardInterrupt, self.client.run_once, self.id(), due, holds.append)
        self.assertFalse(self.other.run_once(self.id(), due, print))

    def test_holds_that_nothing_refers_to_stay(self) -> None:
        names = [f"{self.id()} {way}" for way in ("acquire", "enter", "stack", "wrapper")]

        lock = self.client.lock(names[3])
        wrapper = type("Wrapper", (), {"__enter__": lock.__enter__, "__exit__": lock.__exit__})

        self.client.lock(names[0]).acquire()
        self.client.lock(names[1]).__enter__()
        ExitStack().enter_context(self.client.lock(names[2]))
        with wrapper():
            gc.collect()
            time.sleep(3 * _STATEMENT_POLL_SECONDS)
            self.assertEqual([self.other.lock(name).try_acquire() for name in names], [None] * 4)

    def test_stray_reference_releases_no_running_block(self) -> None:
        lock = self.client.lock(self.id())
        with lock as hold:
            count = len(find_exits(lock))
            self.assertGreater(count, 0)
            for i in range(count):  # A snapshot that is being built or freed has only some of the objects.
                snapshot = find_exits(lock)[i : i + 1]
                time.sleep(3 * _STATEMENT_POLL_SECONDS)
                snapshot.clear()
                self.assertTrue(self.other.verify(hold.token, self.id()))

    def test_stray_reference_only_delays_a_release(self) -> None:
        lock = self.client.lock(self.id())
        with self.assertRaises(SoftTimeLimitError), lock:
            snapshot = find_exits(lock)
            strike_in("__exit__")

        self.assertIsNone(self.other.lock(self.id()).try_acquire())
        snapshot.clear()
        self.assert_free([self.id()])

    def test_stray_reference_ties_no_hold_to_an_interrupted_statement(self) -> None:
        lock = self.client.lock(self.id())
        strike_in("__enter__")
        with self.assertRaises(SoftTimeLimitError), lock:
            pass

        snapshot = find_exits(lock)
        hold = lock.__enter__()
        snapshot.clear()
        time.sleep(3 * _STATEMENT_POLL_SECONDS)
        self.assertTrue(self.other.verify(hold.token, self.id()))

    def test_unreliable_counts_release_nothing(self) -> None:
        with (
            mock.patch("coordd._statement._COUNTS_ARE_RELIABLE", False),
            self.client.lock(self.id()) as hold,
            mock.patch("sys.getrefcount", return_value=1),
        ):
            time.sleep(3 * _STATEMENT_POLL_SECONDS)
            self.assertTrue(self.other.verify(hold.token, self.id()))
        self.assert_free([self.id()])

    def test_abandoned_generator_cleans_up_under_its_lock(self) -> None:
        def stream(_cycle: object) -> Iterator[None]:
            with self.client.lock(self.id()) as hold:
                try:
                    yield
                finally:
                    time.sleep(3 * _STATEMENT_POLL_SECONDS)
                    valid.append(hold.valid)

        valid: list[bool] = []
        cycle: list[Iterator[None]] = []
        cycle.append(stream(cycle))
        next(cycle[0])
        del cycle
        gc.collect()

        block_until(lambda: valid)
        self.assertEqual(valid, [True])
        self.assert_free([self.id()])

    def test_generator_that_ends_on_a_thread_of_the_client_stops_nothing(self) -> None:
        def stream() -> Generator[None, None, None]:
            with self.client.lock(self.id()):
                yield

        generator = stream()
        next(generator)
        self.client._core.runtime().scheduler.call_soon(generator.close)  # As the garbage collector can.
        self.assert_free([self.id()])

    def test_generator_that_ends_with_the_interpreter_releases(self) -> None:
        program = """if True:
            import coordd, sys
            def stream(lock):
                with lock:
                    yield
            generator = stream(coordd.Client(credentials=sys.argv[1], ttl=600, timeout=120).lock(sys.argv[2]))
            next(generator)
        """
        subprocess.run([sys.executable, "-c", program, os.environ["CREDENTIALS"], self.id()], check=True, timeout=120)
        self.assert_free([self.id()])
