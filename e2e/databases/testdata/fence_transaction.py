"""Tests of coordd.fence_transaction and its asynchronous form, on the database that the environment names.

libraries_test.go runs them.
"""

import asyncio
import contextlib
import functools
import itertools
import os
import unittest
import uuid

import asyncpg
import django
import MySQLdb
import psycopg
import psycopg2
import pymysql
import sqlalchemy
import sqlalchemy.ext.asyncio
import sqlalchemy.orm
from django.conf import settings
from django.db import connection, models, transaction

import coordd

MYSQL = "MYSQL_SOCKET" in os.environ
if MYSQL:
    SOCKET, DATABASE = os.environ["MYSQL_SOCKET"], os.environ["MYSQL_DATABASE"]
    LOGIN = {"unix_socket": SOCKET, "user": "root", "database": DATABASE}
    DJANGO = {"ENGINE": "django.db.backends.mysql", "HOST": SOCKET, "USER": "root", "NAME": DATABASE}
    URL = f"mysql+pymysql://root@/{DATABASE}?unix_socket={SOCKET}"
    ASYNC_URL = URL.replace("pymysql", "aiomysql")
    connect = functools.partial(pymysql.connect, **LOGIN)
else:
    DJANGO = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
    URL = "postgresql+psycopg2://"
    ASYNC_URL = "postgresql+asyncpg://"
    connect = psycopg.connect

settings.configure(DATABASES={"default": DJANGO})
django.setup()
client = coordd.Client(ttl=60)
numbers = itertools.count()
holds = contextlib.ExitStack()
unittest.addModuleCleanup(holds.close)

# Tokens contain these, as they are or as a digest. Drivers give a meaning to some characters, and "-" precedes a ":".
SUFFIXES = ["", "/jobs/weekly", "long" * 40, "it's 100%s ?:é $1", "100%s-", "coordd_fence: stale token"]


class DjangoWrite(models.Model):
    seq = models.BigIntegerField(primary_key=True)
    token = models.TextField()

    class Meta:
        app_label = "test"
        db_table = "writes"


class AlchemyWrite(sqlalchemy.orm.declarative_base()):
    __tablename__ = "writes"
    seq = sqlalchemy.Column(sqlalchemy.BigInteger, primary_key=True)
    token = sqlalchemy.Column(sqlalchemy.Text)


def new_hold(name=None):
    """Return a hold that lasts until the end of the tests."""
    hold = client.lock(name or uuid.uuid4().hex).acquire()
    holds.callback(hold.release)
    return hold


def run(statement, *parameters):
    with connect(autocommit=True) as db, db.cursor() as cursor:
        cursor.execute(statement, parameters)
        return cursor.fetchone() if cursor.description else None


def count_writes(hold):
    return run("SELECT COUNT(*) FROM writes WHERE token = %s", hold.token)[0]


def fence_and_write(hold, cursor):
    coordd.fence_transaction(hold, cursor)
    cursor.execute("INSERT INTO writes VALUES (%s, %s)", [next(numbers), hold.token])


class Common:
    """What holds for each driver and framework. Their write commits one fenced row, in a transaction or without one."""

    def assert_refused(self, hold, reason):
        with self.assertRaises(coordd.TokenError) as caught:
            self.write(hold)
        self.assertEqual(caught.exception.reason, reason)
        self.assertIsNotNone(caught.exception.__cause__)

    def test_former_holder_is_refused(self):
        for suffix in SUFFIXES:
            with self.subTest(suffix):
                name = uuid.uuid4().hex + suffix
                with client.lock(name) as former:
                    self.write(former)

                with client.lock(name) as hold:
                    self.write(hold)
                    self.assert_refused(former, "stale")
                    self.write(hold)
                self.assertEqual((count_writes(former), count_writes(hold)), (1, 2))

    def test_released_hold_is_refused_without_a_later_mark(self):
        with client.lock(uuid.uuid4().hex) as hold:
            self.write(hold)

        with self.assertRaisesRegex(coordd.ClosedError, "was released"):
            self.write(hold)
        self.assertEqual(count_writes(hold), 1)

    def test_mark_of_another_cluster(self):
        hold = new_hold()
        self.write(hold)
        run(
            "UPDATE fence_marks SET cluster = %s WHERE resource = %s", "0" * 16, coordd.Token.parse(hold.token).resource
        )

        self.assert_refused(hold, "incomparable")
        self.assertEqual(count_writes(hold), 1)

    def test_without_begin(self):
        hold = new_hold()
        with self.assertRaisesRegex(RuntimeError, "needs an open transaction"):
            self.write(hold, autocommit=True)
        self.assertEqual(count_writes(hold), 0)


class Driver(Common):
    def write(self, hold, autocommit=False):
        with contextlib.closing(self.connect(autocommit)) as db:
            fence_and_write(hold, db.cursor())
            db.commit()


@unittest.skipIf(MYSQL, "for PostgreSQL")
class Psycopg(Driver, unittest.TestCase):
    def connect(self, autocommit):
        return psycopg.connect(autocommit=autocommit, row_factory=psycopg.rows.dict_row)

    def test_pipeline_is_refused(self):
        with psycopg.connect() as db, db.pipeline(), self.assertRaisesRegex(TypeError, "before you start a pipeline"):
            coordd.fence_transaction(new_hold(), db.cursor())


@unittest.skipIf(MYSQL, "for PostgreSQL")
class Psycopg2(Driver, unittest.TestCase):
    def connect(self, autocommit):
        db = psycopg2.connect("")
        db.autocommit = autocommit
        return db


@unittest.skipUnless(MYSQL, "for MySQL")
class PyMySQL(Driver, unittest.TestCase):
    def connect(self, autocommit):
        return pymysql.connect(**LOGIN, autocommit=autocommit, cursorclass=pymysql.cursors.SSDictCursor)


@unittest.skipUnless(MYSQL, "for MySQL")
class MySQLClient(Driver, unittest.TestCase):
    def connect(self, autocommit):
        return MySQLdb.connect(**LOGIN, autocommit=autocommit)


class Django(Common, unittest.TestCase):
    def write(self, hold, autocommit=False):
        with contextlib.nullcontext() if autocommit else transaction.atomic(), connection.cursor() as cursor:
            coordd.fence_transaction(hold, cursor)
            DjangoWrite.objects.create(seq=next(numbers), token=hold.token)

    def test_fence_lasts_until_the_end_of_the_block(self):
        hold = new_hold()
        self.write(hold)
        with transaction.atomic(), connection.cursor() as cursor:
            coordd.fence_transaction(hold, cursor)
            self.assertTrue(is_mark_locked(hold))
        self.assertFalse(is_mark_locked(hold))


class SQLAlchemy(Common, unittest.TestCase):
    def setUp(self):
        self.engine = sqlalchemy.create_engine(URL)
        self.addCleanup(self.engine.dispose)

    def write(self, hold, autocommit=False):
        engine = self.engine.execution_options(isolation_level="AUTOCOMMIT") if autocommit else self.engine
        with sqlalchemy.orm.Session(engine) as session, session.begin():
            coordd.fence_transaction(hold, session.connection())
            session.add(AlchemyWrite(seq=next(numbers), token=hold.token))

    def test_fence_lasts_until_the_end_of_the_block(self):
        hold = new_hold()
        self.write(hold)
        with sqlalchemy.orm.Session(self.engine) as session, session.begin():
            coordd.fence_transaction(hold, session.connection())
            self.assertTrue(is_mark_locked(hold))
        self.assertFalse(is_mark_locked(hold))

    def test_connection_that_commits_each_write_is_refused(self):
        with self.engine.connect() as db, self.assertRaisesRegex(RuntimeError, "open transaction"):
            coordd.fence_transaction(new_hold(), db)

    def test_connection_that_begins_by_itself_is_fenced(self):
        engine = sqlalchemy.create_engine(URL, future=True)  # as in SQLAlchemy 2
        self.addCleanup(engine.dispose)
        hold = new_hold(f"jobs/{uuid.uuid4().hex}")
        self.write(hold)
        with engine.connect() as db:
            coordd.fence_transaction(hold, db)
            self.assertTrue(is_mark_locked(hold))

    @unittest.skipUnless(MYSQL, "PostgreSQL has no snapshot by default")
    def test_earlier_read_with_an_old_snapshot_is_a_deadlock(self):
        name = uuid.uuid4().hex
        with sqlalchemy.orm.Session(self.engine) as session:
            session.query(AlchemyWrite).count()
            with client.lock(name) as former:
                self.write(former)

            hold = new_hold(name)
            with self.assertRaises(sqlalchemy.exc.OperationalError) as caught:
                coordd.fence_transaction(hold, session.connection())
        self.assertEqual(caught.exception.orig.args[0], pymysql.constants.ER.LOCK_DEADLOCK)

        self.write(hold)
        self.assertEqual(count_writes(hold), 1)

    def test_pool_with_a_leaked_begin_is_refused(self):
        engine = sqlalchemy.create_engine(URL, pool_size=1, max_overflow=0, pool_reset_on_return=None)
        self.addCleanup(engine.dispose)
        leaked = engine.raw_connection()
        leaked.cursor().execute("BEGIN")
        leaked.close()

        for pool in [engine, engine.pool, sqlalchemy.orm.Session(engine)]:
            with self.subTest(pool), self.assertRaisesRegex(TypeError, "needs a cursor"):
                coordd.fence_transaction(new_hold(), pool)


class SessionFunction(Common, unittest.TestCase):
    def write(self, hold, autocommit=False):
        engine = sqlalchemy.create_engine(URL, **isolation(autocommit))
        self.addCleanup(engine.dispose)
        with sqlalchemy.orm.Session(engine) as session, session.begin():
            coordd.fence_transaction(hold, lambda sql: session.execute(sqlalchemy.text(sql)))
            session.add(AlchemyWrite(seq=next(numbers), token=hold.token))


class AsyncLayer(Common):
    """Their transaction yields the function for the fence."""

    def write(self, hold, autocommit=False):
        async def write():
            async with self.transaction(autocommit) as execute:
                await coordd.fence_transaction_async(hold, execute)
                await execute(f"INSERT INTO writes VALUES ({next(numbers)}, {literal(hold.token)})")

        asyncio.run(write())

    def test_fence_lasts_until_the_end_of_the_block(self):
        async def is_locked_in_the_block():
            async with self.transaction(autocommit=False) as execute:
                await coordd.fence_transaction_async(hold, execute)
                return is_mark_locked(hold)

        hold = new_hold()
        self.write(hold)
        self.assertTrue(asyncio.run(is_locked_in_the_block()))
        self.assertFalse(is_mark_locked(hold))


@unittest.skipIf(MYSQL, "for PostgreSQL")
class Asyncpg(AsyncLayer, unittest.TestCase):
    @contextlib.asynccontextmanager
    async def transaction(self, autocommit):
        async with asyncpg.create_pool(min_size=1) as pool, pool.acquire() as db:
            async with contextlib.nullcontext() if autocommit else db.transaction():
                yield db.fetch


@unittest.skipIf(MYSQL, "for PostgreSQL")
class AsyncPsycopg(AsyncLayer, unittest.TestCase):
    @contextlib.asynccontextmanager
    async def transaction(self, autocommit):
        async with await psycopg.AsyncConnection.connect(autocommit=autocommit) as db:
            yield db.execute


class AsyncSession(AsyncLayer, unittest.TestCase):
    @contextlib.asynccontextmanager
    async def transaction(self, autocommit):
        engine = sqlalchemy.ext.asyncio.create_async_engine(ASYNC_URL, **isolation(autocommit))
        try:
            async with sqlalchemy.ext.asyncio.AsyncSession(engine) as session, session.begin():
                yield lambda sql: session.execute(sqlalchemy.text(sql))
        finally:
            await engine.dispose()


def isolation(autocommit):
    return {"isolation_level": "AUTOCOMMIT"} if autocommit else {}


def literal(text):
    """Return a string of SQL in which no layer finds a placeholder."""
    return f"x'{text.encode().hex()}'" if MYSQL else f"encode(decode('{text.encode().hex()}', 'hex'), 'escape')"


def is_mark_locked(hold):
    resource = coordd.Token.parse(hold.token).resource
    return run("SELECT 1 FROM fence_marks WHERE resource = %s FOR UPDATE SKIP LOCKED", resource) is None


class Arguments(unittest.TestCase):
    def setUp(self):
        self.db = connect()
        self.addCleanup(self.db.close)

    def test_only_a_hold_is_accepted(self):
        for wrong in [new_hold().token, client.lock("report"), None]:
            with self.subTest(wrong), self.assertRaisesRegex(TypeError, "needs the hold"):
                coordd.fence_transaction(wrong, self.db.cursor())

    def test_connection_is_no_cursor(self):
        with self.assertRaisesRegex(TypeError, "needs a cursor"):
            coordd.fence_transaction(new_hold(), self.db)

    def test_other_errors_are_the_drivers(self):
        cursor = self.db.cursor()
        cursor.execute("SET TRANSACTION READ ONLY")
        with self.assertRaisesRegex((psycopg.Error, pymysql.Error), "(?i)read.only"):
            coordd.fence_transaction(new_hold(), cursor)

    def test_each_slot_of_a_semaphore_is_fenced(self):
        name = uuid.uuid4().hex
        with client.semaphore(name, limit=2, weight=2) as former:
            pass
        with client.semaphore(name, limit=2), client.semaphore(name, limit=2) as second_slot:
            coordd.fence_transaction(second_slot, self.db.cursor())
            self.db.commit()

        with self.assertRaisesRegex(coordd.TokenError, "stale"):
            coordd.fence_transaction(former, self.db.cursor())

    def test_fence_hides_no_later_commit(self):
        hold, cursor = new_hold(), self.db.cursor()
        coordd.fence_transaction(hold, cursor)
        run("INSERT INTO writes VALUES (%s, %s)", next(numbers), hold.token)

        cursor.execute("SELECT COUNT(*) FROM writes WHERE token = %s", [hold.token])
        self.assertEqual(cursor.fetchone()[0], 1)

    def test_shared_holders_are_admitted_in_any_order(self):
        name = uuid.uuid4().hex
        with client.lock(name, shared=True) as first, coordd.Client() as other, other.lock(name, shared=True) as second:
            for hold in [first, second, first]:
                fence_and_write(hold, self.db.cursor())
                self.db.commit()
        self.assertEqual((count_writes(first), count_writes(second)), (2, 1))


class EndOfTheHold(unittest.TestCase):
    def setUp(self):
        self.db = connect()
        self.addCleanup(self.db.close)

    def test_lost_hold_cannot_write_even_if_it_ignores_the_error(self):
        cursor = self.db.cursor()
        with self.assertRaises(coordd.LostError), client.lock(uuid.uuid4().hex, max_hold=1) as hold:
            with contextlib.suppress(coordd.LostError):
                hold.sleep()

            with self.assertRaisesRegex(coordd.LostError, "max_hold"):
                coordd.fence_transaction(hold, cursor)
            with self.assertRaisesRegex((psycopg.Error, pymysql.Error), "transaction is aborted|READ ONLY"):
                cursor.execute("INSERT INTO writes VALUES (%s, %s)", [next(numbers), hold.token])

    def test_hold_is_checked_after_the_mark_is_locked(self):
        def release_before_the_last_statement(statement):
            if "coordd_mark" in statement:
                hold.release()
            return fetch(self.db, statement)

        hold = new_hold()
        with self.assertRaises(coordd.ClosedError):
            coordd.fence_transaction(hold, release_before_the_last_statement)

    def test_work_that_is_told_to_stop_can_finish(self):
        for stop in [functools.partial(coordd.Client.shutdown, wait=0), coordd.Client.close]:
            with self.subTest(stop), coordd.Client(ttl=60) as own, own.lock(uuid.uuid4().hex) as hold:
                stop(own)
                with self.assertRaises(coordd.ClosedError):
                    hold.sleep()

                fence_and_write(hold, self.db.cursor())
                self.db.commit()
                self.assertEqual(count_writes(hold), 1)


def fetch(db, statement):
    with db.cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchall() if cursor.description else None


def swallowing(execute):
    def execute_quietly(statement):
        try:
            return execute(statement)
        except (psycopg.Error, pymysql.Error) as error:
            return [(statement, error)]

    return execute_quietly


class WrongFunctions(unittest.TestCase):
    """The mark already admits the hold, so only the function can be why the fence fails."""

    def setUp(self):
        self.name = uuid.uuid4().hex
        self.hold = new_hold(self.name)
        self.commit_fence(self.hold)

    def commit_fence(self, hold):
        with connect() as db:
            coordd.fence_transaction(hold, db.cursor())
            db.commit()

    def connection(self, **options):
        db = connect(**options)
        self.addCleanup(db.close)
        return functools.partial(fetch, db)

    def assert_fails(self, execute, error, message):
        with self.assertRaisesRegex(error, message):
            coordd.fence_transaction(self.hold, execute)

    def test_result_without_the_answer(self):
        execute = self.connection()

        def returns_nothing(statement):
            execute(statement)

        for wrong in [returns_nothing, lambda sql: sql, lambda sql: [(sql,)], sqlalchemy.text]:
            with self.subTest(wrong):
                self.assert_fails(wrong, TypeError, "returns its rows")

    def test_only_the_first_statement_is_sent(self):
        execute = self.connection()
        self.assert_fails(lambda sql: execute(sql) if "version" in sql else sql, RuntimeError, "not confirmed")

    def test_swallowed_refusal(self):
        self.hold.release()
        self.commit_fence(new_hold(self.name))
        self.assert_fails(swallowing(self.connection()), RuntimeError, "not confirmed")

    def test_swallowed_lack_of_a_transaction(self):
        self.assert_fails(swallowing(self.connection(autocommit=True)), RuntimeError, "not confirmed")

    def test_transaction_for_each_statement(self):
        execute = self.connection()

        def commit_each(statement):
            rows = execute(statement)
            execute("COMMIT")
            return rows

        self.assert_fails(commit_each, RuntimeError, "needs an open transaction")

    def test_pool_of_connections_with_open_transactions(self):
        pool = itertools.cycle([self.connection(), self.connection()])
        self.assert_fails(lambda sql: next(pool)(sql), RuntimeError, "not on a pool")

    def test_last_statement_on_another_connection(self):
        execute, other = self.connection(), self.connection(autocommit=True)
        with self.assertRaisesRegex((RuntimeError, pymysql.Error), "not confirmed|NOWAIT|Lock wait timeout"):
            coordd.fence_transaction(self.hold, lambda sql: other(sql) if "coordd_mark" in sql else execute(sql))

    def test_missing_routine_is_the_drivers_error(self):
        execute = self.connection()
        execute("USE mysql" if MYSQL else "SET search_path = pg_catalog")
        self.assert_fails(execute, (psycopg.Error, pymysql.Error), "coordd_fence.* does not exist")


@unittest.skipIf(MYSQL, "for PostgreSQL")
class Asyncio(unittest.IsolatedAsyncioTestCase):
    async def test_asynchronous_cursor_is_refused(self):
        async with client.lock("report") as hold, await psycopg.AsyncConnection.connect() as db:
            with self.assertRaisesRegex(TypeError, "asynchronous cursor"):
                coordd.fence_transaction(hold, db.cursor())

    async def test_wrong_uses_of_asyncpg_are_refused(self):
        async with client.lock("report") as hold, asyncpg.create_pool(min_size=2) as pool:
            with self.assertRaisesRegex(RuntimeError, "not on a pool"):
                await coordd.fence_transaction_async(hold, pool.fetch)

            async def returns_nothing(statement):
                await db.fetch(statement)

            async with pool.acquire() as db, db.transaction():
                with self.assertRaisesRegex(TypeError, "await fence_transaction_async"):
                    coordd.fence_transaction(hold, db.fetch)

                for wrong, message in [
                    (db.execute, "returns its rows"),  # It returns a status, such as "SELECT 1".
                    (returns_nothing, "returns its rows"),
                    (lambda sql: None, "returns an awaitable"),
                    (db, "needs a function"),
                ]:
                    with self.subTest(message), self.assertRaisesRegex(TypeError, message):
                        await coordd.fence_transaction_async(hold, wrong)

    async def test_one_row_or_one_value_is_enough(self):
        async with client.lock(uuid.uuid4().hex) as hold, asyncpg.create_pool(min_size=1) as pool, pool.acquire() as db:
            for execute in [db.fetchrow, db.fetchval]:
                async with db.transaction():
                    await coordd.fence_transaction_async(hold, execute)
            self.assertFalse(is_mark_locked(hold))  # The row exists.

    async def test_asynchronous_hold_is_accepted(self):
        async with client.lock("report") as hold:
            with connect() as db:
                fence_and_write(hold, db.cursor())
        self.assertEqual(count_writes(hold), 1)


unittest.main()
