"""The Python contender of e2e/languages, which describes its task and its commands."""

import json
import signal
import ssl
import sys
import threading
from datetime import datetime
from typing import Any

import coordd

task: dict[str, Any] = json.loads(sys.argv[1])


def say(*words: object) -> None:
    print(*words, flush=True)


def work(hold: coordd.Hold) -> None:
    stopped = threading.Event()
    hold.on_stop(stopped.set)
    say("holding", hold.token, hold.sort_key, *hold.slot_tokens)
    while (command := input()) != "return":
        match command:
            case "check":
                say("valid" if hold.valid else "invalid")
            case "spin":
                while hold.valid:
                    pass
                say("invalid")
            case "await stop":
                stopped.wait()
                say("stopped")
            case "await request":
                hold.release_asked.wait()
                say("asked")
            case "sleep":
                hold.sleep()
            case _:
                raise RuntimeError(command)


def call(client: coordd.Client) -> object:
    name, wait = task["name"], task["wait_ms"] / 1000 if "wait_ms" in task else None
    match task["call"]:
        case "leader":
            return client.leader(name)
        case "verify":
            return client.verify(task["value"], name)
        case "once":
            return client.run_once(name, datetime.fromisoformat(task["value"]), work, wait=wait)
        case "semaphore":
            holding = client.semaphore(name, limit=task["limit"], weight=task["weight"], wait=wait)
        case "lead":
            holding = client.lead(name, task["value"], wait=wait)
        case _:
            holding = client.lock(name, shared=task["call"] == "shared", wait=wait)
    with holding as hold:
        work(hold)
    return None


def connect() -> coordd.Client:
    tls = None
    if "ca" in task:
        tls = ssl.create_default_context(cafile=task["ca"])
        tls.load_cert_chain(task["cert"], task["key"])
    access = {key: task[key] for key in ("endpoints", "credentials", "user", "password") if key in task}
    return coordd.Client(**access, tls=tls, ttl=task["ttl"], timeout=task["timeout_ms"] / 1000)


with connect() as client:
    signal.signal(signal.SIGTERM, lambda *_: client.close())
    while True:
        try:
            say("returned", json.dumps(call(client)))
        except (coordd.Error, RuntimeError) as error:
            say(f"{type(error).__name__}: {error}")
        if not task["repeat"]:
            break
