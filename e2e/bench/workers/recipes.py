"""Usage: recipes.py coordd|etcd RECIPE CALLERS PREFIX.

The script connects, prints a line, and reads a number of seconds. For that time, each caller uses the recipe without
pauses. Then the script prints the duration of each operation, and its own CPU time. In the recipes "one ...", all
callers use the same name. In "new names", each call has its own. In the others, each caller has its own.
"""

import asyncio
import itertools
import json
import os
import ssl
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from datetime import datetime, timezone
from typing import Any
from urllib.parse import urlsplit

import coordd

SYSTEM, RECIPE, CALLERS, PREFIX = sys.argv[1], sys.argv[2], int(sys.argv[3]), sys.argv[4]
CA, CERT, KEY = (os.environ[f"ETCDCTL_{name}"] for name in ("CACERT", "CERT", "KEY"))
USER, PASSWORD = os.environ["ETCDCTL_USER"].split(":")
ENDPOINTS = os.environ["ETCDCTL_ENDPOINTS"].split(",")
NAMES = [f"{PREFIX}-{0 if RECIPE.startswith('one ') else caller}" for caller in range(CALLERS)]
WARM_UP = NAMES[:64]  # So many operations at once open the connections.
SLOTS = 8

Operation = Callable[[str], object]


def options() -> dict[str, Any]:
    tls = ssl.create_default_context(cafile=CA)
    tls.load_cert_chain(CERT, KEY)
    return {"endpoints": ENDPOINTS, "user": USER, "password": PASSWORD, "tls": tls}


def holding(lock: Callable[[str], AbstractContextManager[object]]) -> Operation:
    def hold(name: str) -> None:
        with lock(name):
            pass

    return hold


def coordd_operation() -> Operation:
    client, seconds, calls = coordd.Client(**options()), itertools.count(1), itertools.count()

    def run_job(name: str) -> None:
        client.run_once(name, datetime.fromtimestamp(next(seconds), timezone.utc), lambda _: None)

    operations: dict[str, Operation] = {
        "free locks": holding(client.lock),
        "new names": holding(lambda name: client.lock(f"{name}-{next(calls)}")),
        "one lock": holding(client.lock),
        "one shared lock": holding(lambda name: client.lock(name, shared=True)),
        "one semaphore": holding(lambda name: client.semaphore(name, limit=SLOTS)),
        "free elections": holding(client.lead),
        "due jobs": run_job,
    }
    return operations[RECIPE]


def etcd_operation() -> Operation:
    import etcd3

    url = urlsplit(ENDPOINTS[0])
    client = etcd3.client(url.hostname, url.port, CA, KEY, CERT, user=USER, password=PASSWORD)

    def new_lock(name: str) -> AbstractContextManager[object]:
        lock = client.lock(name)
        lock.key = name  # The user may not write below /locks/.
        return lock

    return holding(new_lock)


def await_start() -> float:
    """Return when the callers must stop."""
    print(flush=True)
    return float(input()) + time.monotonic()


def report(durations: list[list[int]], cpu_before: float) -> None:
    cpu_seconds = time.process_time() - cpu_before
    print(json.dumps({"nanoseconds": list(itertools.chain(*durations)), "cpu_seconds": cpu_seconds}), flush=True)


def in_threads(operation: Operation) -> None:
    def call(name: str) -> list[int]:
        durations: list[int] = []
        while time.monotonic() < end or not durations:
            began = time.perf_counter_ns()
            operation(name)
            durations.append(time.perf_counter_ns() - began)
        return durations

    with ThreadPoolExecutor(CALLERS) as threads:
        list(threads.map(operation, WARM_UP))
        end, cpu = await_start(), time.process_time()
        report(list(threads.map(call, NAMES)), cpu)


async def in_tasks() -> None:
    async def lock(name: str) -> int:
        began = time.perf_counter_ns()
        async with client.lock(name):
            pass
        return time.perf_counter_ns() - began

    async def call(name: str) -> list[int]:
        durations = [await lock(name)]
        while time.monotonic() < end:
            durations.append(await lock(name))
        return durations

    client = coordd.AsyncClient(**options())
    await asyncio.gather(*map(lock, WARM_UP))
    end, cpu = await_start(), time.process_time()
    report(await asyncio.gather(*map(call, NAMES)), cpu)


if RECIPE == "free locks of asyncio":
    asyncio.run(in_tasks())
else:
    in_threads(etcd_operation() if SYSTEM == "etcd" else coordd_operation())
