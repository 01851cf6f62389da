"""A write through a follower takes one more hop. So a client that keeps acquiring moves to the member that leads."""

import math
from functools import partial

from ._clock import now
from ._pool import Pool
from ._transport import Transport

_MIN_ATTEMPTS = 10  # A short script would not earn back the handshakes.
_INTERVAL_SECONDS = 60  # The endpoints may be load balancers, or lack the leader.


class LeaderSearch:
    """Asks the other endpoints in the background, so that an ill one delays no call. Only the scheduler uses it."""

    def __init__(self, transport: Transport, pool: Pool) -> None:
        self._transport = transport
        self._pool = pool
        self._attempts = 0
        self._searched = -math.inf

    def note_attempt(self) -> None:
        """Count an attempt that has ended, and begin a search if one is due."""
        transport = self._transport
        self._attempts += 1
        if self._attempts < _MIN_ATTEMPTS or not transport.is_at_follower:
            return
        # A failure postpones the search, because it may have been the leader that failed.
        if now() < max(self._searched, transport.last_failure) + _INTERVAL_SECONDS:
            return

        self._searched, turn = now(), transport.turn
        for other in transport.other_turns(turn):
            self._pool.submit(partial(self._ask, turn, other))  # Its failure means only that the client stays.

    def _ask(self, turn: int, other: int, _since: float) -> None:
        if self._transport.closed:
            return
        # The call is a write, because a leader whose disk hangs still answers others. The empty session expires.
        if self._transport.answers_as_leader(other, "sessions/open", {"ttl_seconds": 1}):
            self._transport.move(turn, other)
