// Tests of fenceTransaction on the database that the environment names. libraries_test.go runs them.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { after, describe, test } from "node:test";
import { Client, fenceTransaction, parseToken, TokenError } from "coordd";
import { sql as drizzleSql } from "drizzle-orm";
import { drizzle as drizzleMySQL } from "drizzle-orm/mysql2";
import { drizzle as drizzlePostgres } from "drizzle-orm/node-postgres";
import makeKnex from "knex";
import { Kysely, sql as kyselySql, MysqlDialect, PostgresDialect } from "kysely";
import mysql from "mysql2";
import pg from "pg";
import postgres from "postgres";
import { Sequelize } from "sequelize";

const isMySQL = "MYSQL_SOCKET" in process.env;
const login = isMySQL ? { socketPath: process.env.MYSQL_SOCKET, database: process.env.MYSQL_DATABASE, user: "root" } : {};
const knex = makeKnex({ client: isMySQL ? "mysql2" : "pg", connection: login });
const isMariaDB = isMySQL && JSON.stringify(await knex.raw("SELECT version()")).includes("MariaDB");
const client = new Client({ ttlSeconds: 60 });

const newPool = () => (isMySQL ? mysql.createPool(login) : new pg.Pool());
const drizzle = (isMySQL ? drizzleMySQL : drizzlePostgres)(newPool());
const kysely = new Kysely({ dialect: new (isMySQL ? MysqlDialect : PostgresDialect)({ pool: newPool() }) });
const sequelize = new Sequelize(
  isMySQL
    ? { dialect: "mysql", username: "root", database: login.database, dialectOptions: login, logging: false }
    : { dialect: "postgres", host: process.env.PGHOST, logging: false },
);
const postgresJs = isMySQL ? undefined : postgres();

const holds = [];
after(async () => {
  await Promise.all(holds.map((hold) => hold.release()));
  await Promise.all([knex.destroy(), drizzle.$client.end(), kysely.destroy(), sequelize.close(), postgresJs?.end()]);
});

/** Returns a hold that lasts until the end of the tests. */
async function newHold(name = randomUUID()) {
  const hold = await client.acquire(name);
  holds.push(hold);
  return hold;
}

const endedHold = (name) => client.lock(name, (hold) => hold);

/** Tokens contain these, as they are or as a digest. Layers give a meaning to some characters, and "-" precedes a ":". */
const suffixes = ["", "/jobs/weekly", "long".repeat(40), "it's 100%s ?:é $1", "100%s-", "coordd_fence: stale token"];

let seq = 0;
const insert = (hold) => `INSERT INTO writes VALUES (${seq++}, '${hold.token}')`;
const countWrites = async (hold) => (await knex("writes").where({ token: hold.token })).length;
const mark = (hold) => knex("fence_marks").where({ resource: parseToken(hold.token).resource });
const refusal = (reason) => (error) => error instanceof TokenError && error.reason === reason && "cause" in error;

// Each driver calls work with what fenceTransaction gets, and with a function that runs a statement on it.
const pgDrivers = {
  async "a client of pg"(work) {
    const db = new pg.Client();
    await db.connect();
    await work(db, (sql) => db.query(sql)).finally(() => db.end());
  },
  async "a client from a pool of pg"(work) {
    const pool = new pg.Pool();
    const db = await pool.connect();
    await work(db, (sql) => db.query(sql)).finally(() => db.release(true));
  },
};
const mysqlDrivers = {
  async "mysql2 with callbacks"(work) {
    const db = mysql.createConnection(login);
    await work(db, (sql) => db.promise().query(sql)).finally(() => db.end());
  },
  async "mysql2 with rows as arrays of buffers"(work) {
    const db = mysql.createConnection({ ...login, rowsAsArray: true, typeCast: false }).promise();
    await work(db, (sql) => db.query(sql)).finally(() => db.end());
  },
  async "a connection from a pool of mysql2, with named placeholders"(work) {
    const pool = mysql.createPool({ ...login, namedPlaceholders: true }).promise();
    const db = await pool.getConnection();
    await work(db, (sql) => db.query(sql)).finally(() => pool.end());
  },
};
const drivers = Object.entries(isMySQL ? mysqlDrivers : pgDrivers);

const inTransaction = (driver) => (work) =>
  driver(async (db, run) => {
    await run("BEGIN");
    await work(db, run);
    await run("COMMIT");
  });
const connections = [
  ...drivers.map(([name, driver]) => [name, inTransaction(driver)]),
  ["knex", (work) => knex.transaction((trx) => work(trx, (sql) => trx.raw(sql)))],
];

// These layers need a function. Each runs a statement on a handle, which is a transaction or else the layer's pool.
const layers = {
  Drizzle: {
    transaction: (work) => drizzle.transaction(work),
    run: (statement, tx = drizzle) => tx.execute(drizzleSql.raw(statement)),
  },
  Sequelize: {
    transaction: (work) => sequelize.transaction(work),
    run: (statement, transaction) => sequelize.query(statement, { transaction }),
  },
  Kysely: {
    transaction: (work) => kysely.transaction().execute(work),
    run: (statement, trx = kysely) => kyselySql.raw(statement).execute(trx),
  },
};
if (isMariaDB) {
  layers["mysql2 with prepared statements"] = {
    async transaction(work) {
      const db = await drizzle.$client.promise().getConnection();
      try {
        await db.beginTransaction();
        const result = await work(db);
        await db.commit();
        return result;
      } finally {
        await db.rollback();
        db.release();
      }
    },
    run: (statement, db = drizzle.$client.promise()) => db.execute(statement),
  };
}
if (!isMySQL) {
  layers["postgres.js"] = {
    transaction: (work) => postgresJs.begin(work),
    run: (statement, tx = postgresJs) => tx.unsafe(statement),
  };
  layers["postgres.js with prepared statements"] = {
    transaction: (work) => postgresJs.begin(work),
    run: (statement, tx = postgresJs) => tx.unsafe(statement, [], { prepare: true, simple: false }),
  };
}
const functions = Object.entries(layers).map(([name, layer]) => [
  name,
  (work) =>
    layer.transaction((tx) => {
      const run = (statement) => layer.run(statement, tx);
      return work(run, run);
    }),
]);
const transactions = [...connections, ...functions];

for (const [name, transaction] of transactions) {
  const write = (hold) =>
    transaction(async (db, run) => {
      await fenceTransaction(hold, db);
      await run(insert(hold));
    });

  describe(name, () => {
    for (const suffix of suffixes) {
      test(`a former holder is refused: ${suffix}`, async () => {
        const lock = randomUUID() + suffix;
        const former = await newHold(lock);
        await write(former);
        await former.release();

        await client.lock(lock, async (hold) => {
          await write(hold);
          await assert.rejects(write(former), refusal("stale"));
          await write(hold);
          assert.deepEqual([await countWrites(former), await countWrites(hold)], [1, 2]);
        });
      });
    }

    test("a released hold is refused without a later mark", async () => {
      const hold = await newHold();
      await write(hold);
      await hold.release();

      await assert.rejects(write(hold), { name: "ClosedError", message: /was released/ });
      assert.equal(await countWrites(hold), 1);
    });

    test("the mark is of another cluster", async () => {
      const hold = await newHold();
      await write(hold);
      await mark(hold).update({ cluster: "0".repeat(16) });

      await assert.rejects(write(hold), refusal("incomparable"));
    });

    test("the fence lasts until the end of the transaction", async () => {
      const hold = await newHold();
      const isLocked = async () => (await mark(hold).forUpdate().skipLocked()).length === 0;
      await write(hold);

      await transaction(async (db) => {
        await fenceTransaction(hold, db);
        assert.equal(await isLocked(), true);
      });
      assert.equal(await isLocked(), false);
    });

    test("each slot of a semaphore is fenced", async () => {
      const lock = randomUUID();
      const former = await client.semaphore(lock, { limit: 2, weight: 2 }, (hold) => hold);
      await client.semaphore(lock, { limit: 2 }, () => client.semaphore(lock, { limit: 2 }, write));

      await assert.rejects(write(former), refusal("stale"));
    });
  });
}

/** Raises the mark to a hold. */
const commitFence = (hold) => knex.transaction((trx) => fenceTransaction(hold, trx));

for (const [name, transaction] of connections) {
  test(`two locks can be fenced at the same time with ${name}`, async () => {
    const both = [await newHold(), await newHold()];
    await transaction(async (db, run) => {
      await Promise.all(both.map((hold) => fenceTransaction(hold, db)));
      await run(insert(both[0]));
    });
    assert.equal(await countWrites(both[0]), 1);
  });

  test(`a former holder that forgets await cannot write with ${name}`, async () => {
    const lock = randomUUID();
    const former = await endedHold(lock);
    await client.lock(lock, commitFence);

    let refused;
    const careless = transaction(async (db, run) => {
      refused = assert.rejects(fenceTransaction(former, db), refusal("stale"));
      await run(insert(former));
    });
    await assert.rejects(careless, /transaction is aborted|READ ONLY/);
    await refused;
    assert.equal(await countWrites(former), 0);
  });
}

for (const [name, layer] of Object.entries(layers)) {
  test(`the pool of ${name} is refused, also during a transaction`, async () => {
    const hold = await newHold();
    await layer.transaction(() => assert.rejects(fenceTransaction(hold, layer.run), /needs an open transaction/));
    assert.deepEqual(await mark(hold), []);
  });

  test(`a function of ${name} that returns nothing is refused`, async () => {
    const hold = await newHold();
    await layer.transaction(async (tx) => {
      const silent = async (statement) => {
        await layer.run(statement, tx);
      };
      await assert.rejects(fenceTransaction(hold, silent), { name: "TypeError", message: /returns its result/ });
    });
  });

  test(`a function of ${name} that swallows errors is refused`, async () => {
    const swallowing = (tx) => (statement) => layer.run(statement, tx).catch((error) => error);
    const lock = randomUUID();
    const former = await endedHold(lock);
    const hold = await newHold(lock);
    await commitFence(hold);

    const stale = layer.transaction((tx) => fenceTransaction(former, swallowing(tx)));
    await assert.rejects(stale, /has not confirmed/);
    await assert.rejects(fenceTransaction(hold, swallowing(undefined)), /has not confirmed/);
  });

  test(`a function of ${name} with a transaction for each statement is refused`, async () => {
    const run = (statement) => layer.transaction((tx) => layer.run(statement, tx));
    await assert.rejects(fenceTransaction(await newHold(), run), /needs an open transaction/);
  });
}

if (isMySQL && !isMariaDB) {
  test("prepared statements fail, because MySQL cannot prepare SAVEPOINT", async (t) => {
    const db = mysql.createConnection(login).promise();
    t.after(() => db.end());
    await db.beginTransaction();

    const prepared = (statement) => db.execute(statement);
    await assert.rejects(fenceTransaction(await newHold(), prepared), { code: "ER_UNSUPPORTED_PS" });
  });
}

test("a query that was never sent is refused", async () => {
  const hold = await newHold();
  await drizzle.transaction(async (tx) => {
    const dropped = (statement) => void tx.execute(drizzleSql.raw(statement));
    const wrapped = (statement) => ({ query: tx.execute(drizzleSql.raw(statement)) });
    const compiled = (statement) => kyselySql.raw(statement).compile(kysely);
    for (const lazy of [dropped, wrapped, compiled, (statement) => statement]) {
      await assert.rejects(fenceTransaction(hold, lazy), { name: "TypeError", message: /returns its result/ });
    }
  });
});

test("statements that alternate between two open transactions are refused", async () => {
  const hold = await newHold();
  const pool = [await knex.transaction(), await knex.transaction()];
  const alternating = (statement) => pool.reverse()[0].raw(statement);
  await assert.rejects(fenceTransaction(hold, alternating), /not on a pool/).finally(async () => {
    for (const trx of pool) await trx.rollback();
  });
});

test("a lost hold cannot write even if it ignores the error", async () => {
  const hold = await client.acquire(randomUUID(), { maxHoldMs: 1000 });
  if (!hold.signal.aborted) await once(hold.signal, "abort");

  const careless = knex.transaction(async (trx) => {
    await assert.rejects(fenceTransaction(hold, trx), { name: "LostError", message: /maxHoldMs/ });
    await trx.raw(insert(hold));
  });
  await assert.rejects(careless, /transaction is aborted|READ ONLY/);
  await assert.rejects(hold.release(), { name: "LostError" });
});

test("the hold is checked after the mark is locked, and fails as soon as its release begins", async () => {
  const hold = await newHold();
  const fenced = knex.transaction((trx) =>
    fenceTransaction(hold, async (statement) => {
      const result = await trx.raw(statement);
      if (statement.includes("coordd_mark")) {
        void hold.release();
        await once(hold.signal, "abort");
      }
      return result;
    }),
  );
  await assert.rejects(fenced, { name: "ClosedError" });
});

test("work that is told to stop can finish", async () => {
  const own = new Client({ ttlSeconds: 60 });
  let shutdown;
  await own.lead(randomUUID(), "leader", async (hold) => {
    shutdown = own.shutdown({ waitMs: 60_000 });
    assert.equal(hold.signal.aborted, true);
    await commitFence(hold);
    assert.equal((await mark(hold)).length, 1);
  });
  await shutdown;
});

test("shared holders are admitted in any order", async () => {
  const lock = randomUUID();
  await client.lock(lock, { shared: true }, (first) =>
    client.lock(lock, { shared: true }, async (second) => {
      for (const hold of [first, second, first]) await assert.doesNotReject(commitFence(hold));
    }),
  );
});

for (const [name, driver] of drivers) {
  test(`${name} is refused without BEGIN`, async () => {
    const hold = await newHold();
    await driver((db) => assert.rejects(fenceTransaction(hold, db), /needs an open transaction/));
    assert.deepEqual(await mark(hold), []);
  });

  test(`other errors of ${name} are unchanged`, async () => {
    const hold = await newHold();
    await driver(async (db, run) => {
      await run("START TRANSACTION READ ONLY");
      await assert.rejects(fenceTransaction(hold, db), (error) => (error.sqlState ?? error.code) === "25006");
    });
  });
}

test("a pool is refused, also if its only connection has a leaked BEGIN", async (t) => {
  const hold = await newHold();
  const pool = isMySQL ? mysql.createPool({ ...login, connectionLimit: 1 }).promise() : new pg.Pool({ max: 1 });
  t.after(() => pool.end());
  const wrapper = { query: (sql) => pool.query(sql) };

  for (const statement of ["SELECT 1", "BEGIN"]) {
    await pool.query(statement);
    for (const wrong of [pool, pool.pool, wrapper, knex, undefined]) {
      await assert.rejects(fenceTransaction(hold, wrong), { name: "TypeError", message: /not a pool/ });
    }
  }
});

test("a transaction of knex that has ended is refused", async () => {
  const trx = await knex.transaction();
  await trx.commit();
  await assert.rejects(fenceTransaction(await newHold(), trx), /already complete/);
});

test("a driver that only takes callbacks is refused", async () => {
  const db = { beginTransaction() {}, query() {} };
  await assert.rejects(fenceTransaction(await newHold(), db), { name: "TypeError", message: /returns promises/ });
});

test("only a hold with a valid token is accepted", async () => {
  const hold = await newHold();
  const { token } = hold;
  await knex.transaction(async (trx) => {
    for (const wrong of [token, { token }, undefined]) {
      await assert.rejects(fenceTransaction(wrong, trx), { name: "TypeError", message: /needs the hold/ });
    }
    await assert.rejects(fenceTransaction({ ...hold, token: `${token}'` }, trx), { name: "TokenError", reason: "malformed" });
  });
});
