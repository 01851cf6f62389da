"""Usage: sustained.py PREFIX THREADS SECONDS WAIT.

For SECONDS, each thread takes and releases locks with new names, without pauses. A lock fails if it takes more than WAIT
seconds. Each second, and at its end, the script prints how many locks it has had so far, and how many have failed.
COORDD_CREDENTIALS names the credentials.
"""

import json
import sys
import threading
import time
import uuid

import coordd

PREFIX, THREADS, SECONDS, WAIT = sys.argv[1], int(sys.argv[2]), float(sys.argv[3]), float(sys.argv[4])


class Tally:
    def __init__(self) -> None:
        self.mutex = threading.Lock()
        self.locks = 0
        self.failures = 0
        self.first_error = ""

    def count(self, error: Exception | None) -> None:
        with self.mutex:
            if error is None:
                self.locks += 1
                return
            self.failures += 1
            self.first_error = self.first_error or repr(error)

    def print(self) -> None:
        with self.mutex:
            line = json.dumps({"locks": self.locks, "failures": self.failures, "first_error": self.first_error})
        print(line, flush=True)


def take_locks(client: coordd.Client, tally: Tally, end: float) -> None:
    while time.monotonic() < end:
        try:
            with client.lock(PREFIX + uuid.uuid4().hex, wait=WAIT):
                pass
        except Exception as error:
            tally.count(error)
        else:
            tally.count(None)


def main() -> None:
    tally, end = Tally(), time.monotonic() + SECONDS
    with coordd.Client() as client:
        threads = [threading.Thread(target=take_locks, args=(client, tally, end)) for _ in range(THREADS)]
        for thread in threads:
            thread.start()

        for thread in threads:
            while thread.is_alive():
                thread.join(timeout=1)
                tally.print()
    tally.print()


main()
