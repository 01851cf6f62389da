"""The clock of all deadlines."""

import sys
import time


def now() -> float:
    """Return seconds of a monotonic clock. On Linux it runs while the machine is suspended, as a session's TTL does."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    return time.monotonic()
