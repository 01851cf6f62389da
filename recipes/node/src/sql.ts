// The check of fencing tokens in an SQL transaction, by the routine coordd_fence.
//
// The caller's function may send nothing, hide an error, or use another connection for each statement. So the absence
// of an error proves nothing. The last statement of a check is a query that has a row only if the mark is locked in an
// open transaction. The server computes the text in that row, so a lazy query or an error does not contain it.
//
// recipes/python/coordd/_sql.py makes the same checks.

import { isError, messageOf, TokenError } from "./errors.js";
import { parseToken } from "./fence.js";
import { checkHeld, type GrantedHold, type Hold } from "./hold.js";

/** One connection of pg or mysql2, or a transaction of knex. */
export type SqlConnection = { query(sql: string): unknown } | { raw(sql: string): unknown };

/** Runs one statement in the caller's transaction, and returns its result. The statement has no parameters. */
export type RunStatement = (statement: string) => PromiseLike<unknown>;

/** The members by which the supported connections are recognized. */
interface DriverMembers {
  query(sql: string): PromiseLike<unknown>;
  raw(sql: string): PromiseLike<unknown>;
  getTypeParser?: unknown;
  beginTransaction?: unknown;
  promise?(): DriverMembers;
  isTransaction?: boolean;
  client?: { dialect?: string };
}

interface Dialect {
  /** Returns the statements that lock the mark for a token. */
  check(token: string): string[];
  /** What the result of the last one must contain, if anything. */
  readonly answer?: string;
  /** A call that the routine refuses. */
  readonly refusal: string;
}

/** The way to the caller's transaction. */
interface Runner {
  /** Is undefined if only the server can tell. */
  readonly dialect: Dialect | undefined;
  /** Runs statements in their order. Its result contains that of the last one. */
  run(statements: string[]): PromiseLike<unknown>;
}

const askVersion = "SELECT CONCAT('coordd_server', '=', version()) AS answer";
const versionAnswer = "coordd_server=";
const lockedAnswer = "coordd_mark=locked";

/** The deepest value is in a batch of pg: `results[3].rows[0].answer`. One more level allows for a wrapper. */
const maxResultDepth = 5;
const maxCauses = 8;

/** The routine's refusals, by the start of their messages. */
const refusals = [
  ["coordd_fence: stale token", "stale"],
  ["coordd_fence: the token is", "incomparable"],
  ["coordd_fence: malformed token", "malformed"],
] as const;
const mysqlNoTransaction = "coordd_fence: not in a transaction";
// These two are codes, because the servers translate their own messages.
const mysqlNoSavepoint = 1305;
const postgresNoTransaction = ["25P01", "3B001"];

/**
 * Fences an SQL transaction, or rejects with a `TokenError` if a later holder of the lock has used the database. Await
 * it first in each transaction that reads or writes the protected data, and roll back if it rejects. The database is
 * PostgreSQL, MySQL or MariaDB, with the routine that `coordctl fence schema` prints.
 *
 * Pass a connection of pg or mysql2, a transaction of knex, or a function that runs one statement in the transaction
 * and returns its result, such as `(statement) => tx.execute(sql.raw(statement))` in Drizzle.
 *
 * Even if the database admits the token, it rejects with a `LostError` for a lost hold and with a `ClosedError` for a
 * released one. It rejects with an `Error` outside a transaction, and with a `TypeError` for a pool. Other errors, such
 * as a deadlock, pass through unchanged.
 */
export async function fenceTransaction(hold: Hold, connection: SqlConnection | RunStatement): Promise<void> {
  if (!isGranted(hold)) {
    throw new TypeError("fenceTransaction needs the hold, as in client.lock(name, (hold) => ...), not only its token");
  }
  const runner = runnerFor(connection);

  // With a known dialect, nothing is awaited before the routine is called. So the call precedes the caller's statements
  // even if the caller forgets await.
  const dialect = runner.dialect ?? (await askDialect(runner));
  for (const token of hold.slotTokens.length > 0 ? hold.slotTokens : [hold.token]) {
    await lockMark(runner, dialect, token);
  }

  // A later holder may have read in a transaction that it rolled back, which has left no mark. But a hold that lasts
  // until the mark is locked has no later holder yet, and the next one must wait for this transaction.
  try {
    hold[checkHeld]();
  } catch (error) {
    // A caller that ignores the error must not be able to write. Each refusal by the routine ensures that.
    await Promise.allSettled([runner.run([dialect.refusal])]);
    throw error;
  }
}

const isGranted = (hold: Hold): hold is GrantedHold => checkHeld in Object(hold);

async function askDialect(runner: Runner): Promise<Dialect> {
  const version = textsOf(await runner.run([askVersion])).find((text) => text.startsWith(versionAnswer));
  if (version === undefined) {
    throw new TypeError(
      "fenceTransaction needs a function that runs the statement and returns its result: " +
        "the result does not contain the server's answer",
    );
  }
  return version.startsWith(`${versionAnswer}PostgreSQL`) ? postgres : mysqlFunction;
}

async function lockMark(runner: Runner, dialect: Dialect, token: string): Promise<void> {
  const statements = dialect.check(token);
  let result: unknown;
  try {
    result = await runner.run(statements);
  } catch (error) {
    throw translate(error);
  }

  if (dialect.answer && !textsOf(result).includes(dialect.answer)) {
    throw new Error(
      "the database has not confirmed the fence: " +
        "run each statement in the open transaction, not on a pool, return its result, and do not catch its errors",
    );
  }
}

const postgres: Dialect = {
  answer: lockedAnswer,
  refusal: "SELECT coordd_fence(NULL, NULL)",

  // The routine cannot tell whether BEGIN has run, but SAVEPOINT fails without it, also in a batch. The setting ends
  // with its transaction, so the query calls the routine only in one that outlasts a statement.
  check(token) {
    const literal = (text: string) => `encode(decode('${hex(text)}', 'hex'), 'escape')`;
    const call = `coordd_fence(${literal(parseToken(token).resource)}, ${literal(token)})`;
    return [
      "SAVEPOINT coordd_fence",
      "RELEASE SAVEPOINT coordd_fence",
      "SET LOCAL coordd.fence = 'on'",
      `SELECT CONCAT('coordd_mark', '=locked', ${call}) AS answer WHERE current_setting('coordd.fence', true) = 'on'`,
    ];
  },
};

/**
 * A driver's connection reports every error, so the routine's own checks are enough. With a single statement, several
 * fences can also run in one transaction at the same time.
 */
const mysqlConnection: Dialect = {
  refusal: "CALL coordd_fence(NULL, NULL)",
  check: (token) => [`CALL coordd_fence(x'${hex(parseToken(token).resource)}', x'${hex(token)}')`],
};

const mysqlFunction: Dialect = {
  answer: lockedAnswer,
  refusal: mysqlConnection.refusal,

  // CALL returns no rows, so the query looks for the mark that it must have left. A locking read has no snapshot.
  // RELEASE fails unless the transaction outlasts a statement, and ROW_COUNT is -1 after a failure.
  check(token) {
    const { cluster, epoch, shared, revision, slot, resource } = parseToken(token);
    const lowest = shared ? "write_revision" : "all_revision";
    return [
      ...mysqlConnection.check(token),
      "SAVEPOINT coordd_fence",
      "RELEASE SAVEPOINT coordd_fence",
      "SELECT CONCAT('coordd_mark', '=locked') AS answer FROM fence_marks " +
        `WHERE resource = x'${hex(resource)}' AND slot = x'${hex(slot)}' ` +
        `AND cluster = '${cluster}' AND epoch = ${epoch} ` +
        `AND ${revision} BETWEEN ${lowest} AND all_revision AND ROW_COUNT() >= 0 FOR UPDATE NOWAIT`,
    ];
  },
};

/** Drivers differ in their placeholders, and some would take a token's : or % for one, even inside quotes. */
const hex = (text: string) => Buffer.from(text).toString("hex");

/** Returns the strings in a result. Each layer nests its rows differently, and a row is an array or an object. */
function textsOf(value: unknown, depth = maxResultDepth): string[] {
  if (typeof value === "string") return [value];
  if (Buffer.isBuffer(value)) return [value.toString()];
  if (typeof value !== "object" || depth === 0) return [];
  return Object.values(value ?? {}).flatMap((member) => textsOf(member, depth - 1));
}

/**
 * Accepts only objects that are known to be one connection. Anything else with a method `query` could be a pool or wrap
 * one, and no statement can always tell: a connection in a pool may have a transaction that somebody has left open.
 */
function runnerFor(target: SqlConnection | RunStatement): Runner {
  const connection = target as DriverMembers | undefined;
  if (connection?.isTransaction) {
    const dialect = connection.client?.dialect;
    if (dialect === "postgresql") return inOneBatch((sql) => connection.raw(sql));
    if (dialect === "mysql") return oneByOne(mysqlConnection, (sql) => connection.raw(sql));
    throw new TypeError(`fenceTransaction needs PostgreSQL, MySQL or MariaDB, not ${dialect}`);
  }

  // A client of pg has this method, and its pool does not.
  if (connection?.getTypeParser) return inOneBatch((sql) => connection.query(sql));

  // A connection of mysql2 has this method, and its pool does not. It either takes callbacks or returns promises.
  if (connection?.beginTransaction) {
    const promised = connection.promise?.() ?? connection;
    return oneByOne(mysqlConnection, (sql) => requirePromise(promised.query(sql)));
  }

  // The pool of knex is a function too.
  if (typeof target === "function" && !connection?.raw) return oneByOne(undefined, target);

  throw new TypeError(
    "fenceTransaction needs the transaction's own connection, not a pool: pass the result of await pool.connect() " +
      "in pg, that of await pool.getConnection() in mysql2, or the trx of knex.transaction. " +
      "With any other library, pass a function that runs one statement in the transaction and returns its result",
  );
}

/** pg uses PostgreSQL's simple protocol for a query without parameters, which allows several statements. */
function inOneBatch(query: RunStatement): Runner {
  return { dialect: postgres, run: async (statements) => query(statements.join("; ")) };
}

function oneByOne(dialect: Dialect | undefined, query: RunStatement): Runner {
  const run = async (statements: string[]) => {
    let result: unknown;
    for (const statement of statements) result = await query(statement);
    return result;
  };
  return { dialect, run };
}

/** Refuses a driver that resembles mysql2 but reports errors only to callbacks, as the package mysql does. */
function requirePromise(result: PromiseLike<unknown> | undefined): PromiseLike<unknown> {
  if (typeof result?.then !== "function") {
    throw new TypeError("fenceTransaction needs a driver that returns promises: use mysql2");
  }
  return result;
}

/** Returns this package's form of a driver's error, or else that error. */
function translate(error: unknown): unknown {
  const original = unwrap(error);
  if (meansNoTransaction(original)) {
    return new Error(
      "fenceTransaction needs an open transaction, and all its statements must run in that transaction, " +
        "not on a pool: begin one first, and await each fence before the next",
      { cause: error },
    );
  }

  const message = messageOf(original);
  for (const [start, reason] of refusals) {
    const index = message.indexOf(start); // knex puts the statement before the message
    if (index >= 0) return Object.assign(new TokenError(message.slice(index), reason), { cause: error });
  }
  return error;
}

function meansNoTransaction(error: unknown): boolean {
  const { code, errno } = Object(error);
  if (postgresNoTransaction.includes(code)) return true;

  const message = messageOf(error);
  if (errno === mysqlNoSavepoint) return message.includes("SAVEPOINT"); // a missing routine has the same number
  return message.includes(mysqlNoTransaction);
}

/** Returns the driver's own error. Drizzle wraps it in `cause`, and Sequelize in `parent`. */
function unwrap(error: unknown, depth = maxCauses): unknown {
  const { cause, parent } = Object(error);
  const inner = cause ?? parent;
  return isError(inner) && depth > 0 ? unwrap(inner, depth - 1) : error;
}
