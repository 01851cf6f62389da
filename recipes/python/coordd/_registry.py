"""The acquisitions of all clients in this process. A deadlock or an exit concerns them all."""

import atexit
from collections.abc import Iterator

from ._acquisition import CLEANUP_SECONDS, Acquisition
from ._clock import now
from ._future import block_on
from ._owner import Owner

_owners: dict[Acquisition, Owner] = {}  # It has no lock, because signal handlers read it.


def register(acquisition: Acquisition, owner: Owner) -> None:
    # In this order, an exception from a signal handler leaves no entry behind.
    acquisition.reported.subscribe(lambda: _owners.pop(acquisition, None))
    _owners[acquisition] = owner
    if acquisition.reported.done():
        _owners.pop(acquisition, None)


def acquisitions() -> dict[Acquisition, Owner]:
    return {each: owner for each, owner in _owners.copy().items() if not each.runtime.scheduler.inherited()}


def rivals_on_this_thread(of: Acquisition) -> Iterator[tuple[Acquisition, Owner]]:
    """Return those of the calling thread who hold or want the same thing in the same cluster."""
    own = ((other, owner) for other, owner in _owners.copy().items() if owner.is_this_thread())
    return ((other, owner) for other, owner in own if are_rivals(of, other))


def are_rivals(own: Acquisition, other: Acquisition) -> bool:
    return (
        other.request.name == own.request.name
        and other.request.kind == own.request.kind
        and not other.runtime.scheduler.inherited()
        and other.runtime.transport.shares_member(own.runtime.transport)
    )


@atexit.register
def _finish_releases() -> None:
    """Wait for the releases that cancelled tasks have left running. Otherwise other hosts would wait for the TTL."""
    until = now() + CLEANUP_SECONDS
    for acquisition in acquisitions():
        if acquisition.ending():
            block_on(acquisition.reported, until=until)
