// Waiters, outages and load. e2e/languages runs this, with the credentials folder of a cluster in CREDENTIALS.

const assert = require("node:assert/strict");
const { EventEmitter, once } = require("node:events");
const { createServer } = require("node:http");
const https = require("node:https");
const os = require("node:os");
const { json } = require("node:stream/consumers");
const { test } = require("node:test");
const { setTimeout: sleep } = require("node:timers/promises");
const { rootCertificates } = require("node:tls");
const { BusyError, Client, ClosedError, LostError, RefusedError, UnavailableError } = require("coordd");

const generous = { ttlSeconds: 600, timeoutMs: 120_000 };
const connect = (options) => new Client({ credentials: process.env.CREDENTIALS, ...generous, ...options });
const client = connect();
const range = (n) => [...Array(n).keys()];
const times = (n, f) => Promise.all(range(n).map(f));
const never = new Promise(() => {});
const away = { code: 14, message: "no leader" };

/** Resolves with a hold, and with its function `release`, which returns the promise of the call. */
function take(from, name, options = {}, method = "lock") {
  return new Promise((resolve, reject) => {
    const call = from[method](name, options, (hold) => {
      return new Promise((end) => resolve({ ...hold, release: () => end() ?? call }));
    });
    call.catch(reject);
  });
}

/** Returns a client of a member that grants everything, unless `answers` has a function for the method that answers. */
async function fake(t, answers, options) {
  const events = new EventEmitter();
  const counts = {};
  const server = createServer(async (incoming, response) => {
    const method = incoming.url.split("/").pop();
    const request = await json(incoming).catch(() => ({}));
    counts[method] = (counts[method] ?? 0) + 1;
    const usual = { session: `s${counts.open}`, valid_for_ms: 600_000, granted: { token: request.lock } };
    events.emit("call");
    const answer = (await answers[method]?.(request)) ?? usual;
    response.writeHead(answer.code ? 500 : 200).end(JSON.stringify(answer));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const client = new Client({ endpoints: `127.0.0.1:${server.address().port}`, ...generous, ...options });
  t.after(() => client.close().then(() => server.close().closeAllConnections()));
  const reached = async (method, n) => {
    while ((counts[method] ?? 0) < n) await once(events, "call");
  };
  return { client, counts, reached };
}

/** Returns a function that lists the texts of the warnings so far. */
function recordWarnings(t) {
  const { mock } = t.mock.method(process, "emitWarning", () => {});
  return () => mock.calls.map((call) => call.arguments[0]);
}

test("waiters of one name are served in order, whoever leaves", async ({ name }) => {
  const holder = await take(client, name);
  const caller = new AbortController();
  const leave = () => assert.rejects(client.lock(name, { signal: caller.signal }, assert.fail), /enough/);
  const first = leave();
  const order = [];
  const served = times(10, (i) => client.lock(name, { shared: i % 2 === 1 }, () => order.push(i)));
  const last = leave();
  await assert.rejects(client.lock(name, { waitMs: 50 }, assert.fail), BusyError);
  caller.abort(new Error("enough"));
  await Promise.all([first, last]);
  await holder.release();
  await served;
  assert.deepEqual(order, range(10));
});

test("readers and semaphores get what is free, however short the wait", async ({ name }) => {
  const waits = [Infinity, 0, 1];
  const readers = await times(12, (i) => take(client, name, { shared: true, waitMs: waits[i % 3] }));
  const slots = await times(3, (i) => take(client, `${name}.`, { limit: 3, waitMs: waits[i] }, "semaphore"));
  await Promise.all([...readers, ...slots].map((hold) => hold.release()));
});

test("a higher limit raises that of an idle semaphore", async ({ name }) => {
  await client.semaphore(name, { limit: 2 }, () => {});
  const slots = await times(5, () => take(client, name, { limit: 5, waitMs: 0 }, "semaphore"));
  await assert.rejects(client.semaphore(name, { limit: 5, waitMs: 0 }, assert.fail), BusyError);
  await Promise.all(slots.map((hold) => hold.release()));
});

// A client shares sessions from its 17th hold on.
test("holds of a shared session end one by one", async ({ name }) => {
  const holds = await times(19, (i) => take(client, name + i));
  await assert.rejects(client.lock(name + 18, { waitMs: 0 }, assert.fail), BusyError);
  await assert.rejects(client.lock("", assert.fail), RefusedError);
  for (const [i, hold] of holds.entries()) {
    assert.equal(await client.verify(hold.token, name + i), true);
    await hold.release();
    assert.equal(await client.verify(hold.token, name + i), false);
  }
});

test("only the first of many waiters calls, and its warning shows once", async (t) => {
  const warnings = recordWarnings(t);
  const waits = [];
  const acquire = ({ wait_ms }) => (waits.push(wait_ms) < 3 ? { waiting: true, warnings: ["It is in use."] } : never);
  const { client, counts, reached } = await fake(t, { acquire });
  const { signal } = new AbortController(); // Node warns if it gets many listeners
  const waiters = times(1000, () => assert.rejects(client.lock("a", { signal }, assert.fail), ClosedError));
  await reached("acquire", 3);
  assert.deepEqual(warnings(), ["It is in use."]);
  assert.equal(waits[0], 0);
  assert.ok(counts.open < 10, `${counts.open} sessions`);
  await Promise.all([client.close(), waiters]);
});

test("waits for many names leave room for a free lock and for deadlines", async (t) => {
  const polled = new Set();
  const acquire = ({ lock, wait_ms }) => {
    if (!wait_ms) return lock === "free" ? undefined : { waiting: true };
    polled.add(lock);
    return never;
  };
  const { client, counts, reached } = await fake(t, { acquire });
  const waiters = times(140, (i) => assert.rejects(client.lock(`n${i}`, assert.fail), ClosedError));
  for (let calls = 1; polled.size < 128; calls++) await reached("acquire", calls);
  await client.lock("free", () => {});
  await assert.rejects(client.lock("taken", { waitMs: 100 }, assert.fail), BusyError);
  assert.ok(counts.open < 70, `${counts.open} sessions`);
  await Promise.all([client.close(), waiters]);
});

test("a shared session reports a loss to its hold alone, and repeats a release", async (t) => {
  const refusals = [{ code: 7, message: "permission denied" }];
  const { client, reached } = await fake(t, {
    renew: ({ holds }) => ({
      valid_for_ms: 600_000,
      lost: holds.map((h) => h.token).filter((token) => token === "n17"),
    }),
    release: () => refusals.pop(),
  });
  const holds = await times(18, (i) => take(client, `n${i}`));
  await assert.rejects(holds.pop().release(), LostError);
  await reached("release", 2);
  await Promise.all(holds.map((hold) => hold.release()));
});

test("an outage or a refused login ends all waits of a name together", async (t) => {
  for (const [answers, options, kind] of [
    [{ open: () => away }, { timeoutMs: 100 }, UnavailableError],
    [{ authenticate: () => ({ code: 3 }) }, { user: "app", waitThroughOutages: true }, RefusedError],
  ]) {
    const { client } = await fake(t, answers, options);
    const errors = await times(20, () => client.lock("a", assert.fail).catch((error) => error));
    assert.ok(errors[0] instanceof kind, errors[0]);
    assert.equal(new Set(errors).size, 1);
  }
});

for (const method of ["open", "acquire"]) {
  test(`a wait outlasts an outage of ${method} until its deadline`, async (t) => {
    const warnings = recordWarnings(t);
    const answers = { [method]: () => away };
    const { client } = await fake(t, answers, { timeoutMs: 200, waitThroughOutages: true });
    const patient = client.lock("a", () => "done");
    for (const waitMs of [0, 300]) await assert.rejects(client.lock("a", { waitMs }, assert.fail), UnavailableError);
    assert.match(warnings()[0], /^waiting for the cluster: no member answers/);
    delete answers[method];
    assert.equal(await patient, "done");
  });
}

test("release reports a loss once", async (t) => {
  const { client } = await fake(t, { renew: () => ({ valid_for_ms: 600_000, lost: ["a"] }) });
  const hold = await client.acquire("a");
  await assert.rejects(hold.release(), LostError);
  await hold.release();
});

test("a holder is told before its lease ends", async (t) => {
  let seconds;
  t.mock.method(os, "uptime", () => seconds);
  for (const [ttlSeconds, graceSeconds] of [
    [5, 0.5],
    [600, 1],
  ]) {
    seconds = 0;
    const { client } = await fake(t, {}, { ttlSeconds });
    const hold = await client.acquire("a");
    seconds = 600 - graceSeconds - 0.01;
    assert.equal(hold.signal.aborted, false);
    seconds = 600 - graceSeconds;
    assert.equal(hold.signal.aborted, true);
    await assert.rejects(hold.release(), LostError);
  }
});

test("a wait for a hold of the calling code warns, and goes on", async (t) => {
  const warnings = recordWarnings(t);
  const waiters = [];
  const nest = async (name) => {
    waiters.push(client.lock(name, () => {}));
    while (!warnings().some((text) => text.startsWith(`waiting for ${name}, which this process`))) await sleep(10);
  };
  await client.lock("nested in lock", () => client.lock("in between", () => nest("nested in lock")));
  const hold = await client.acquire("nested in acquire");
  await nest("nested in acquire");
  await hold.release();
  await Promise.all(waiters);
  assert.equal(warnings().length, 2);
});

test("a wait for another caller's hold does not warn", async (t) => {
  const warnings = recordWarnings(t);
  await times(2, async (i) => {
    const hold = await client.acquire(t.name);
    if (i === 0) await sleep(1500);
    await hold.release();
  });
  assert.deepEqual(warnings(), []);
});

test("a silent cluster ends an overdue wait after half of the timeout", async (t) => {
  let seconds = 0;
  t.mock.method(os, "uptime", () => seconds);
  const answers = { acquire: () => away, close: () => away };
  const { client, reached } = await fake(t, answers, { timeoutMs: 1_000_000 });
  const singleTry = client.lock("b", { waitMs: 0 }, () => {});
  const waiters = times(3, () => assert.rejects(client.acquire("a", { waitMs: 100 }), UnavailableError));
  await reached("acquire", 2);
  seconds = 499;
  assert.equal(await Promise.race([waiters, sleep(1500, "waiting")]), "waiting");
  seconds = 500;
  await waiters;
  delete answers.acquire;
  delete answers.close;
  await singleTry;
});

test("a signal bounds the release of finished work, and the result stands", async (t) => {
  const warnings = recordWarnings(t);
  const answers = { renew: () => away, close: () => away };
  const { client, counts, reached } = await fake(t, answers, { timeoutMs: 1_000_000 });
  const caller = new AbortController();
  const result = client.lock("a", { signal: caller.signal }, () => "done");
  await reached("renew", 1);
  caller.abort();
  assert.equal(await result, "done");
  assert.match(warnings()[0], /has not confirmed the release of a/);
  delete answers.close;
  await reached("close", (counts.close ?? 0) + 1);
  await client.verify("token", "a"); // the answer to the release arrives meanwhile
});

test("a wrong CA is no outage to wait through", async ({ name }) => {
  const wrong = connect({ tls: { ca: rootCertificates[0] }, waitThroughOutages: true });
  await assert.rejects(wrong.lock(name, assert.fail), { name: "UnavailableError", message: /certificate/ });
});

test("an answer that arrives while the event loop is blocked is no timeout", async (t) => {
  const verify = () => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 300);
    return { standing: "STANDING_CURRENT" };
  };
  const { client } = await fake(t, { verify }, { timeoutMs: 200 });
  assert.equal(await client.verify("token", "a"), true);
});

test("a blocked event loop costs no handshake", async (t) => {
  const own = connect();
  await own.verify("token", "a");
  await sleep(1); // the request and the block come before the loop's next poll, as for a renewal
  t.mock.timers.enable({ apis: ["setTimeout"] }); // no call leaves a slow member
  const { mock } = t.mock.method(https, "request");
  const blocked = own.verify("token", "a");
  while (!mock.calls[0]?.result.socket) await new Promise(process.nextTick);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 300);
  await blocked;
  await own.verify("token", "a");
  assert.ok(mock.calls[1].result.reusedSocket);
});

test("COORDD_CREDENTIALS applies unless the caller chooses", async (t) => {
  t.after(() => delete process.env.COORDD_CREDENTIALS);
  process.env.COORDD_CREDENTIALS = "missing";
  assert.throws(() => new Client(), { code: "ENOENT" });
  for (const options of [{ endpoints: "a" }, { user: "a" }, { tls: {} }, { credentials: process.env.CREDENTIALS }]) {
    assert.doesNotThrow(() => new Client(options));
  }
  process.env.COORDD_CREDENTIALS = process.env.CREDENTIALS;
  await new Client(generous).lock(t.name, () => {});
  process.env.COORDD_CREDENTIALS = "";
  assert.doesNotThrow(() => new Client());
});
