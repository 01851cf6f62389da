"""What Client and AsyncClient have in common."""

from __future__ import annotations

import os
import ssl
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Generic, TypeVar

from ._access import Access
from ._callbacks import check_callback
from ._core import Core
from ._errors import ClosedError
from ._events import Event
from ._holds import Holds
from ._request import Request, hold_limit
from ._runtime import Options
from ._transport import Transport

LockT = TypeVar("LockT")


class BaseClient(Generic[LockT]):
    """The arguments and recipes of both clients."""

    _lock_type: Callable[[Core, Request], LockT]

    def __init__(
        self,
        endpoints: str | Iterable[str] | None = None,
        *,
        credentials: str | os.PathLike[str] | None = None,
        user: str | None = None,
        password: str | None = None,
        tls: ssl.SSLContext | None = None,
        ttl: int = 10,
        timeout: float = 10,
        identity: str = "",
        wait_through_outages: bool = False,
        max_hold: float | None = None,
        notify: Callable[[Event], object] | None = None,
    ) -> None:
        """Make a client of one cluster. It connects on first use.

        endpoints: URLs of the members, by default http://127.0.0.1:2379. A string separates them by commas or white
            space.
        credentials: a directory with the files endpoints, user, password and ca.pem, for what the other arguments leave
            out. It is read again for each connection and login. Without endpoints, user and tls, the default is the
            variable COORDD_CREDENTIALS. docs/reference/credentials-folder.md of coordd describes the files, and how
            long a waiter waits for a changed password. One that is missing or malformed raises OSError or ValueError.
        tls: has the CA of the members, and a certificate if they require one.
        ttl: seconds after which the holds of a dead or frozen program end. A holder that cannot renew is told to stop
            a tenth of this time earlier, but at most a second.
        timeout: seconds for which a call tries the members before it raises UnavailableError.
        identity: what lists of holders show, by default the host and the process ID.
        wait_through_outages: if no member answers, a wait logs that and continues. It raises UnavailableError only if
            the cluster is still unreachable after wait seconds, or if a certificate fails at every member. Refusals
            still fail, and a block is never repeated.
        max_hold: the default for that argument of lock and semaphore. It never applies to lead and run_once.
        notify: gets an Event for each change of a wait or a hold, in order, on a thread of the client. If it falls
            10,000 events behind, further ones are dropped.
        """
        if ttl not in range(1, 86401):
            raise ValueError(f"ttl is {ttl!r}; give whole seconds from 1 to 86400")
        if not timeout > 0:
            raise ValueError(f"timeout is {timeout!r}; give seconds above 0")
        if not isinstance(wait_through_outages, bool):
            raise TypeError(f"wait_through_outages is {wait_through_outages!r}; give True or False")
        if notify is not None:
            check_callback("notify", notify, arguments=1)
        options = Options(int(ttl), timeout, identity, wait_through_outages, hold_limit(max_hold), notify)

        if not credentials and all(given is None for given in (endpoints, user, tls)):
            credentials = os.environ.get("COORDD_CREDENTIALS")
        if endpoints is not None and not isinstance(endpoints, str):
            endpoints = ",".join(endpoints)
        access = Access(endpoints, Path(credentials).absolute() if credentials else None, user, password, tls)
        transport = Transport(access, member_timeout=min(ttl / 8, timeout / 4, 2))
        self._core = Core(transport, options)

    def lock(
        self,
        name: str,
        *,
        wait: float | None = None,
        max_hold: float | None = None,
        shared: bool = False,
        reason: str = "",
    ) -> LockT:
        """Hold a lock for a block, for each call of a decorated function, or from acquire to release.

        It is not reentrant. After wait seconds it raises BusyError; None waits for ever. If the lock has not lasted to
        the end of the block, it raises LostError there, unless the block raises another error.

        Holds with shared=True exclude only those without it. They wait behind an exclusive one that has asked first.

        max_hold seconds after the grant, the hold is lost. A tenth of ttl later, but at most a second, it is released
        even if the code still runs. That admits a second holder, so protect the data with fence_transaction or the
        token. None stands for the client's default, and math.inf for no limit.
        """
        max_hold = hold_limit(max_hold, self._core.options.max_hold)
        return self._lock_type(self._core, Request("lock", name, wait, reason, max_hold, shared=shared))

    def semaphore(
        self,
        name: str,
        *,
        limit: int = 0,
        weight: int = 1,
        wait: float | None = None,
        max_hold: float | None = None,
        reason: str = "",
    ) -> LockT:
        """Hold weight slots of a semaphore, like lock. The first use stores limit.

        A higher limit raises the stored one if nobody holds or waits, and a lower one applies only to this call.
        Neither applies once an operator has set the limit. A try succeeds if there is room for the holders, all
        waiters and its own weight. slot_tokens has the tokens of at most 64 slots.
        """
        max_hold = hold_limit(max_hold, self._core.options.max_hold)
        request = Request("semaphore", name, wait, reason, max_hold, limit=limit, weight=weight)
        return self._lock_type(self._core, request)

    def lead(
        self,
        name: str,
        value: str = "",
        *,
        wait: float | None = None,
        max_hold: float | None = None,
        reason: str = "",
        no_etcd_key: bool = False,
    ) -> LockT:
        """Lead an election, like lock. Others read value, such as an address, with leader.

        If the user may write the keys below NAME/, the leader has a key there, which excludes the leaders of etcd's
        library and etcdctl. no_etcd_key leaves that key out.

        A service that should lead again catches LostError and UnavailableError in a loop.
        """
        request = Request("election", name, wait, reason, hold_limit(max_hold), value=value, no_etcd_key=no_etcd_key)
        return self._lock_type(self._core, request)


def _warn_of_release(core: Core, name: str, doubt: str) -> None:
    with suppress(ClosedError):  # A closed client has told its holders to stop.
        runtime = core.runtime()
        runtime.logs.submit(lambda _: runtime.warnings.doubtful_release(name, doubt))


class BaseLock:
    """What Lock and AsyncLock share."""

    def __init__(self, core: Core, request: Request) -> None:
        self._core = core
        self._request = request
        self._holds = Holds(request, partial(_warn_of_release, core, request.name))
