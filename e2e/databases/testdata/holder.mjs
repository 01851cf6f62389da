// A holder of the lock "account". holder_test.go describes its commands.

import { createInterface } from "node:readline";
import { Client, fenceTransaction } from "coordd";
import mysql from "mysql2/promise";
import pg from "pg";

const isMySQL = "MYSQL_SOCKET" in process.env;
const statements = isMySQL
  ? {
      write: "INSERT INTO balances (amount, token, number) VALUES (?, ?, 0)",
      idleTimeout: "SET wait_timeout = 1",
    }
  : {
      write: "INSERT INTO balances (amount, token, number) VALUES ($1, $2, 0)",
      idleTimeout: "SET idle_in_transaction_session_timeout = '1s'",
    };
const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();

async function connect() {
  if (isMySQL) {
    const { MYSQL_SOCKET: socketPath, MYSQL_DATABASE: database } = process.env;
    return mysql.createConnection({ socketPath, database, user: "root" });
  }
  const db = new pg.Client();
  await db.connect();
  return db;
}

async function inDatabase(hold, verb, amount) {
  const db = await connect();
  db.on("error", () => {}); // the next query fails too
  try {
    let answer = "200";
    await db.query("BEGIN");
    await fenceTransaction(hold, db);
    if (verb === "read" || verb === "peek") {
      const result = await db.query("SELECT COALESCE(MAX(amount), 0) AS amount FROM balances");
      answer = `200 ${(isMySQL ? result[0] : result.rows)[0].amount}`;
    } else {
      await db.query(statements.write, [amount, hold.token]);
    }
    if (verb === "pause") {
      await db.query(statements.idleTimeout);
      console.log("paused");
      await lines.next();
    }
    await db.query(verb === "peek" ? "ROLLBACK" : "COMMIT");
    return answer;
  } catch (error) {
    if (error.name === "LostError") return "410";
    return error.reason === "stale" ? "412" : `500 ${error}`;
  } finally {
    db.end().catch(() => {}); // the database may have closed it
  }
}

async function throughReplica(token, url, verb, amount) {
  const headers = { Authorization: "Bearer example", "Fencing-Token": token, "Request-Number": amount };
  const response = await fetch(url, verb === "read" ? { headers } : { headers, method: "PUT", body: amount });
  return response.ok ? `200 ${await response.text()}`.trim() : String(response.status);
}

const hold = await new Client({ ttlSeconds: Number(process.env.E2E_HOLDER_TTL ?? 3600) }).acquire("account");
console.log("holding");
for (let line = await lines.next(); !line.done; line = await lines.next()) {
  const [verb, target, amount] = line.value.split(" ");
  console.log(await (target === "database" ? inDatabase(hold, verb, amount) : throughReplica(hold.token, target, verb, amount)));
}
