"""Locks, semaphores and elections with fencing tokens, on a coordd cluster.

Start with Client, or with AsyncClient for asyncio. The logger "coordd" gets a warning for each lost hold, and each
warning of the cluster once, such as that a semaphore has another limit than you gave.

Other programs and operators:

- Locks and elections exclude those of Go and coordctl. If the user may read and write NAME/, they put a key there, and
  also exclude those of etcdctl and etcd's libraries.
- "coordctl auth enable" ends a lock from before it, unless the user may also write NAME/.
- After a restore of the cluster, jobs that ran since the backup run again, and each Guard must be replaced.

Forks, gevent and eventlet:

- A module may make its client and its locks on import. That works under uvicorn, and with gunicorn's workers sync,
  gthread, gevent and eventlet, also with --preload. A forked process does not inherit a hold.
- gevent and eventlet patch the standard library when a worker starts. A hold from before the patch is lost, so take
  locks in gunicorn's hook post_worker_init rather than post_fork.
- An ssl.SSLContext from before the patch is unusable. Pass credentials rather than tls, or patch at the top of
  gunicorn's configuration file.
- While a call into C blocks all greenlets, a real thread renews the holds and enforces max_hold. on_stop, notify and
  the log wait for the end of that call.

Costs and limits:

- Threads renew the holds. An extension that keeps the GIL stops them, and so can a burst of hundreds of locks on an
  overloaded machine. Raise ttl in those cases.
- The callers of one client queue for each name inside the process, in order. Only the first one waits in the cluster
  and shows in "coordctl locks". Each gets its own grant and token, so other hosts get their turn in between.
- A free lock and its release cost two calls and two commits. For up to a third of ttl, its session then serves the
  next hold of any name. Opening and closing a session cost a call and a commit each.
- A session serves at most 64 holds. Each leaves a key in the store until the session ends, and
  "coordctl limit --keys" counts those keys.
- Each hold has a session, until a client has 16. Then up to 32 holds share one, so revoking its lease ends them all.
  A hold is also lost if its user loses the permission for any name that its session has served.
- With several endpoints, a wait of more than 0.5 s also polls a second member, so that a silent one does not delay the
  grant. If a client waits for more than 32 names, some or all of them poll only one member.
- A client makes at most 208 calls at a time, each with a thread and a connection. If it waits for more than 128
  different names, they take turns: with 1,000 names, it notices a grant up to 8 s late.
"""

from ._asyncio import AsyncClient, AsyncHold, AsyncLock
from ._client import Client, Hold, Lock
from ._errors import BusyError, ClosedError, DeadlockError, Error, LostError, RefusedError, TokenError, UnavailableError
from ._events import Event
from ._fence import Token
from ._guard import Guard
from ._sql import fence_transaction, fence_transaction_async

__all__ = [
    "AsyncClient",
    "AsyncHold",
    "AsyncLock",
    "BusyError",
    "Client",
    "ClosedError",
    "DeadlockError",
    "Error",
    "Event",
    "Guard",
    "Hold",
    "Lock",
    "LostError",
    "RefusedError",
    "Token",
    "TokenError",
    "UnavailableError",
    "fence_transaction",
    "fence_transaction_async",
]
