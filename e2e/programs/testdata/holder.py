"""Holds a lock. For each line of its input, it takes another one and checks the first."""

import sys

import coordd

client = coordd.Client(ttl=int(sys.argv[1]), timeout=120)
with client.lock("shop/python", wait=120) as hold:
    for line in sys.stdin:
        with client.lock(f"shop/python after {line.strip()}", wait=120):
            hold.check()
        print("ok", flush=True)
