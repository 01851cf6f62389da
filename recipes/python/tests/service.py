"""A web service that e2e/languages runs under gunicorn and uvicorn. It makes its client and locks at import.

Each request answers with the token of its hold, and fails if another request works at the same time.
"""

import asyncio
import os
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import coordd

NAME = os.environ["LOCK"]
WORK_SECONDS = 0.05

client = coordd.Client(ttl=600, timeout=120)
lock = client.lock(NAME)
readers = client.lock(NAME + "-readers", shared=True)
guard = coordd.Guard(f"/coordd/locks/{NAME}-readers")

with lock:  # Like a migration at the start, this leaves threads and connections to a preloading server.
    pass


@contextmanager
def alone() -> Iterator[None]:
    marker = Path(NAME + ".working")
    marker.mkdir()
    yield
    marker.rmdir()


def wsgi(_environ: object, start_response: Callable[[str, list[tuple[str, str]]], object]) -> list[bytes]:
    with readers as hold, guard.admit(hold.token):
        time.sleep(WORK_SECONDS)
        hold.check()
    hold = lock.acquire()
    try:
        with alone():
            time.sleep(WORK_SECONDS)
    finally:
        lock.release()
    start_response("200 OK", [])
    return [hold.token.encode()]


async def asgi(scope: dict[str, object], _receive: object, send: Callable[[object], Awaitable[None]]) -> None:
    if scope["type"] != "http":
        return
    async with lock as hold:
        with alone():
            await asyncio.sleep(WORK_SECONDS)
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": hold.token.encode()})
