"""The check of fencing tokens in an SQL transaction, by the routine coordd_fence.

The caller's function may send nothing, hide an error, or use another connection for each statement. So the absence of
an error proves nothing. The last statement of a check is a query that has a row only if the mark is locked in an open
transaction. The server computes the text in that row, so a result that only quotes the statement does not contain it.

recipes/node/src/sql.ts sends the same statements.
"""

from __future__ import annotations

import inspect
from collections.abc import AsyncIterable, Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any, Literal, Protocol, runtime_checkable

from ._errors import Error, TokenError
from ._fence import Token
from ._grant import BaseHold

_Run = Callable[[str], Awaitable[object]]

_ASK_VERSION = "SELECT CONCAT('coordd_server', '=', version()) AS answer"
_VERSION = "coordd_server="
_LOCKED = "coordd_mark=locked"

# The routine's refusals are recognized by their messages, because PyMySQL and mysqlclient do not show an SQLSTATE.
_REFUSALS: dict[str, Literal["stale", "incomparable", "malformed"]] = {
    "coordd_fence: stale token": "stale",
    "coordd_fence: the token is": "incomparable",
    "coordd_fence: malformed token": "malformed",
}
_MYSQL_NO_TRANSACTION = "coordd_fence: not in a transaction"
# These two are codes, because the servers translate their own messages.
_MYSQL_NO_SAVEPOINT = 1305
_POSTGRES_NO_TRANSACTION = ("25P01", "3B001")

_NO_TRANSACTION = (
    "the fence needs an open transaction, and all its statements must run in that transaction, not on a pool: "
    "begin one first, as with BEGIN, Django's transaction.atomic or SQLAlchemy's begin"
)
_NO_ANSWER = (
    "the fence needs a function that runs the statement and returns its rows, such as fetch of asyncpg: "
    "the result does not contain the server's answer"
)
_NOT_LOCKED = (
    "the database has not confirmed the fence: "
    "run each statement in the open transaction, not on a pool, return its rows, and do not catch its errors"
)


class Cursor(Protocol):
    """The part of a DB-API cursor that fence_transaction uses."""

    @property
    def description(self) -> object: ...

    def execute(self, statement: str, /) -> object: ...

    def fetchall(self) -> Iterable[object]: ...


@runtime_checkable
class AlchemyConnection(Protocol):
    """The part of SQLAlchemy's Connection that fence_transaction uses."""

    def exec_driver_sql(self, statement: str, /, *, execution_options: Any) -> Any: ...

    def in_transaction(self) -> bool: ...


def fence_transaction(hold: BaseHold, cursor: Cursor | AlchemyConnection | Callable[[str], object]) -> None:
    """Fence an SQL transaction, or raise TokenError if a later holder of the lock has used the database.

    Call it first in each transaction that reads or writes the protected data, and roll back if it raises. The database
    is PostgreSQL, MySQL or MariaDB, with the routine that "coordctl fence schema" prints.

    Pass a DB-API cursor, a Connection of SQLAlchemy such as session.connection(), or a function that runs one statement
    in the transaction and returns its rows. Anything else raises TypeError. For asyncio, use fence_transaction_async.

    Even if the database admits the token, it raises LostError for a lost hold and ClosedError for a released one. It
    raises RuntimeError outside a transaction. Other errors, such as a deadlock, pass through unchanged.
    """
    _require_hold(hold)
    execute = _as_function(cursor)

    async def run(statement: str) -> object:
        return _require_synchronous(execute(statement))

    # run never suspends, so one step finishes the coroutine.
    with suppress(StopIteration):
        _fence(hold, run).send(None)


async def fence_transaction_async(hold: BaseHold, run: Callable[[str], Awaitable[object]]) -> None:
    """Like fence_transaction, with an asynchronous function that runs one statement and returns its rows.

    With asyncpg, pass connection.fetch. With psycopg, pass connection.execute. With SQLAlchemy's AsyncSession, pass
    lambda sql: session.execute(text(sql)).
    """
    _require_hold(hold)
    if not callable(run):
        raise TypeError(
            f"fence_transaction_async needs a function that runs one statement, not {_kind(run)}: "
            "pass connection.fetch in asyncpg, or lambda sql: session.execute(text(sql)) in SQLAlchemy"
        )

    async def run_and_fetch(statement: str) -> object:
        pending = run(statement)
        if not inspect.isawaitable(pending):
            raise TypeError(f"fence_transaction_async needs a function that returns an awaitable, not {_kind(pending)}")

        result = await pending
        if _is_query(statement) and isinstance(result, AsyncIterable):
            return [row async for row in result]
        return result

    await _fence(hold, run_and_fetch)


async def _fence(hold: BaseHold, run: _Run) -> None:
    dialect = await _ask_dialect(run)
    for token in hold.slot_tokens or [hold.token]:
        await _lock_mark(run, dialect.check(token))

    # A later holder may have read in a transaction that it rolled back, which has left no mark. But a hold that lasts
    # until the mark is locked has no later holder yet, and the next one must wait for this transaction.
    try:
        hold._grant.check_held()
    except Error:
        # A caller that ignores the error must not be able to write. Each refusal by the routine ensures that.
        with suppress(Exception):
            await run(dialect.refusal)
        raise


async def _ask_dialect(run: _Run) -> type[_Postgres | _MySQL]:
    answer = _text_of(await run(_ASK_VERSION))
    if _VERSION not in answer:
        raise TypeError(_NO_ANSWER)
    return _Postgres if f"{_VERSION}PostgreSQL" in answer else _MySQL


async def _lock_mark(run: _Run, statements: list[str]) -> None:
    try:
        results = [await run(statement) for statement in statements]
        answer = _text_of(results[-1])
    except Exception as error:
        translated = _translate(error)
        if translated is None:
            raise
        raise translated from error

    if _LOCKED not in answer:
        raise RuntimeError(_NOT_LOCKED)


class _Postgres:
    refusal = "SELECT coordd_fence(NULL, NULL)"

    @staticmethod
    def check(token: str) -> list[str]:
        """The routine cannot tell whether BEGIN has run, but SAVEPOINT fails without it.

        The setting ends with its transaction, so the query calls the routine only in one that outlasts a statement.
        """
        arguments = ", ".join(
            f"encode(decode('{_hex(text)}', 'hex'), 'escape')" for text in (Token.parse(token).resource, token)
        )
        return [
            "SAVEPOINT coordd_fence",
            "RELEASE SAVEPOINT coordd_fence",
            "SET LOCAL coordd.fence = 'on'",
            (
                f"SELECT CONCAT('coordd_mark', '=locked', coordd_fence({arguments})) AS answer "
                "WHERE current_setting('coordd.fence', true) = 'on'"
            ),
        ]


class _MySQL:
    refusal = "CALL coordd_fence(NULL, NULL)"

    @staticmethod
    def check(token: str) -> list[str]:
        """CALL returns no rows, so the query looks for the mark that it must have left. A locking read has no snapshot.

        RELEASE fails unless the transaction outlasts a statement, and ROW_COUNT is -1 after a failure.
        """
        parts = Token.parse(token)
        lowest = "write_revision" if parts.shared else "all_revision"
        return [
            f"CALL coordd_fence(x'{_hex(parts.resource)}', x'{_hex(token)}')",
            "SAVEPOINT coordd_fence",
            "RELEASE SAVEPOINT coordd_fence",
            (
                "SELECT CONCAT('coordd_mark', '=locked') AS answer FROM fence_marks "
                f"WHERE resource = x'{_hex(parts.resource)}' AND slot = x'{_hex(parts.slot)}' "
                f"AND cluster = '{parts.cluster}' AND epoch = {parts.epoch} "
                f"AND {parts.revision} BETWEEN {lowest} AND all_revision AND ROW_COUNT() >= 0 FOR UPDATE NOWAIT"
            ),
        ]


def _hex(text: str) -> str:
    """Drivers differ in their placeholders, and some would take a token's : or % for one, even inside quotes."""
    return text.encode().hex()


def _is_query(statement: str) -> bool:
    return statement.startswith("SELECT")


def _text_of(result: object) -> str:
    """Return a text that contains the values of a result. A row can be a tuple, a dictionary or an object."""
    if isinstance(result, Iterable) and not isinstance(result, str | bytes | Mapping):
        return repr(list(result))
    return repr(result)


def _as_function(target: Cursor | AlchemyConnection | Callable[[str], object]) -> Callable[[str], object]:
    if isinstance(target, AlchemyConnection):
        return lambda statement: _run_on_connection(target, statement)

    # Pools and engines can have execute too, but they may run each statement on another connection.
    if hasattr(target, "execute") and hasattr(target, "fetchall"):
        return lambda statement: _run_on_cursor(target, statement)
    if callable(target):
        return target

    raise TypeError(
        f"fence_transaction needs a cursor of the transaction's connection, not {_kind(target)}: "
        "pass connection.cursor(), in SQLAlchemy session.connection(), or a function that runs one statement"
    )


def _run_on_connection(connection: AlchemyConnection, statement: str) -> object:
    result = _require_synchronous(connection.exec_driver_sql(statement, execution_options={"no_parameters": True}))

    # Without a transaction of its own, SQLAlchemy 1.4 commits that of the driver after each write.
    if not connection.in_transaction():
        raise RuntimeError(_NO_TRANSACTION)
    return result


def _run_on_cursor(cursor: Any, statement: str) -> object:
    _require_synchronous(cursor.execute(statement))
    if not _is_query(statement):
        return None

    if cursor.description is None:
        raise TypeError("fence_transaction needs a cursor that waits for results: call it before you start a pipeline")
    return cursor.fetchall()


def _require_synchronous(result: object) -> object:
    if not inspect.isawaitable(result):
        return result

    if inspect.iscoroutine(result):
        result.close()
    raise TypeError("fence_transaction cannot use an asynchronous cursor or function: await fence_transaction_async")


def _require_hold(hold: object) -> None:
    if not isinstance(hold, BaseHold):
        raise TypeError(f"the fence needs the hold of 'with client.lock(...) as hold', not {_kind(hold)}")


def _kind(value: object) -> str:
    return f"an object of type {type(value).__name__}"


def _translate(error: Exception) -> Exception | None:
    """Return this package's form of a driver's error, if it has one."""
    for cause in _with_causes(error):
        if _means_no_transaction(cause):
            return RuntimeError(_NO_TRANSACTION)

        message = str(cause).partition("\n")[0]  # SQLAlchemy quotes the statement and its parameters in further lines.
        for start, reason in _REFUSALS.items():
            if start in message:
                return TokenError(message, reason)
    return None


def _means_no_transaction(error: BaseException) -> bool:
    sqlstate = getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)
    if sqlstate in _POSTGRES_NO_TRANSACTION:
        return True

    message = str(error)
    if error.args[:1] == (_MYSQL_NO_SAVEPOINT,):
        return "SAVEPOINT" in message  # A missing routine has the same number.
    return _MYSQL_NO_TRANSACTION in message


def _with_causes(error: BaseException | None) -> Iterator[BaseException]:
    """Yield an error and those that it wraps. Django and SQLAlchemy raise their errors from the driver's."""
    seen = set()
    while error is not None and id(error) not in seen:
        seen.add(id(error))
        yield error
        error = error.__cause__
