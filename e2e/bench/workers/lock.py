"""Usage: lock.py NAME [COUNT].

Each line of the input is a number of milliseconds. The script holds a lock for that time, and then prints a line. With
COUNT, it first takes that many other locks, and keeps them.
"""

import contextlib
import os
import ssl
import sys
import time

import coordd

tls = ssl.create_default_context(cafile=os.environ["ETCDCTL_CACERT"])
tls.load_cert_chain(os.environ["ETCDCTL_CERT"], os.environ["ETCDCTL_KEY"])
user, password = os.environ["ETCDCTL_USER"].split(":")
client = coordd.Client(endpoints=os.environ["ETCDCTL_ENDPOINTS"].split(","), user=user, password=password, tls=tls)

with contextlib.ExitStack() as kept:
    for i in range(int(sys.argv[2]) if sys.argv[2:] else 0):
        kept.enter_context(client.lock(f"{sys.argv[1]}-{i}"))

    for line in sys.stdin:
        with client.lock(sys.argv[1]):
            if milliseconds := int(line):
                time.sleep(milliseconds / 1000)
        print(flush=True)
