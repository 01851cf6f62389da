"""What a client has in each process that uses it."""

from collections.abc import Callable
from dataclasses import dataclass

from ._events import Event
from ._green import has_green_threads
from ._leader_search import LeaderSearch
from ._pool import Pool
from ._queue import Queues
from ._scheduler import Scheduler
from ._session import Sessions
from ._transport import Transport
from ._warnings import Warnings


@dataclass(frozen=True)
class Options:
    ttl: int
    timeout: float
    identity: str
    wait_through_outages: bool
    max_hold: float
    notify: Callable[[Event], object] | None


class Runtime:
    """The threads and queues of a client. Each sort of call has its own pool, so that none can starve another."""

    def __init__(self, transport: Transport, options: Options) -> None:
        self.transport = transport
        self.options = options
        self.scheduler = scheduler = Scheduler(green=has_green_threads())
        self.queues = Queues()
        self.sessions = Sessions(self)
        self.warnings = Warnings()
        self.starts = Pool(scheduler, transport, "start", 8)  # Calls that begin new work.
        self.tries = Pool(scheduler, transport, "try", 16)  # Acquire calls that hardly wait.
        self.polls = Pool(scheduler, transport, "poll", 128)  # Acquire calls that wait at a member.
        self.renewals = Pool(scheduler, transport, "renewal", 32)
        self.releases = Pool(scheduler, transport, "release", 16)  # These also record the runs of jobs.
        self.cleanups = Pool(scheduler, transport, "cleanup", 8)  # They end what no holder releases.
        self.events = Pool(scheduler, transport, "event", 1)  # One thread keeps them in order.
        self.logs = Pool(scheduler, transport, "log", 1)
        self.leader_search = LeaderSearch(transport, Pool(scheduler, transport, "search", 8))
