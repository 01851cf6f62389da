// What only Node has. e2e/languages runs this, with the credentials folder of a cluster in CREDENTIALS.

const assert = require("node:assert/strict");
const { execFile } = require("node:child_process");
const { once } = require("node:events");
const { createServer } = require("node:http");
const { test } = require("node:test");
const { setTimeout: sleep } = require("node:timers/promises");
const { promisify } = require("node:util");
const { BusyError, Client, ClosedError, Guard, RefusedError, UnavailableError } = require("coordd");

const connect = () => new Client({ credentials: process.env.CREDENTIALS, ttlSeconds: 600, timeoutMs: 120_000 });
const client = connect();

test("calls of one client exclude each other", async ({ name }) => {
  const keys = [];
  const work = async ({ token, sortKey }) => {
    keys.push(sortKey);
    assert.ok(await client.verify(token, name));
    keys.push(sortKey);
  };
  await Promise.all(Array.from({ length: 20 }, () => client.lock(name, work)));
  assert.deepEqual(keys, keys.toSorted());
  assert.equal(new Set(keys).size, 20);
});

test("a signal ends a wait, and reaches the work", async ({ name }) => {
  const holder = new AbortController();
  const held = client.lock(name, { signal: holder.signal }, async ({ signal }) => {
    await assert.rejects(client.lock(name, { signal: AbortSignal.timeout(300) }, assert.fail), {
      name: "TimeoutError",
    });
    holder.abort(new Error("enough"));
    await assert.rejects(client.lock(name, { waitMs: 0 }, assert.fail), BusyError);
    await sleep(3_600_000, undefined, { signal });
  });
  await assert.rejects(held, /enough/);
  const signal = await client.lock(name, { waitMs: 0 }, (hold) => hold.signal);
  assert.throws(() => signal.throwIfAborted(), ClosedError);
});

test("acquire holds until release, even after its signal has aborted", async ({ name }) => {
  const caller = new AbortController();
  const hold = await client.acquire(name, { signal: caller.signal });
  caller.abort();
  assert.ok(hold.signal.aborted);
  await assert.rejects(client.acquire(name, { waitMs: 0 }), BusyError);
  await hold.release();
  const readers = await Promise.all([1, 2].map(() => client.acquire(name, { shared: true, waitMs: 0 })));
  await hold.release();
  for (const { token, signal, release } of readers) {
    assert.ok(await client.verify(token, name));
    await release();
    assert.throws(() => signal.throwIfAborted(), ClosedError);
  }
});

test("a hold that nobody releases does not keep the process alive after close", async () => {
  const program = `
    const answer = JSON.stringify({ session: "1", valid_for_ms: 3000, granted: { token: "t" } });
    const member = require("node:http").createServer((_, response) => response.end(answer)).unref();
    member.on("connection", (socket) => socket.unref()).listen(0, "127.0.0.1", async () => {
      const endpoints = "127.0.0.1:" + member.address().port;
      const client = new (require("coordd").Client)({ endpoints, timeoutMs: 200, waitThroughOutages: true });
      await client.acquire("a");
      await client.close();
      console.log("closed");
    });`;
  const { stdout, stderr } = await promisify(execFile)(process.execPath, ["-e", program], { timeout: 120_000 });
  assert.equal(stdout, "closed\n");
  assert.match(stderr, /closed, but keeps a until/);
});

test("close resolves after the release", async ({ name }) => {
  const closing = connect();
  const token = await new Promise((resolve, reject) => {
    closing.lock(name, (hold) => sleep(200, resolve(hold.token))).catch(reject);
  });
  await closing.close();
  assert.equal(await client.verify(token, name), false);
  await assert.rejects(closing.lock(name, assert.fail), ClosedError);
});

test("a burst shares a login and a few connections", async (t) => {
  t.mock.timers.enable({ apis: ["setTimeout"] }); // no call gives up on another's login
  let logins = 0;
  const member = createServer((request, response) =>
    response.end(request.url.startsWith("/v3/") ? `{"token":"${++logins}"}` : "{}"),
  );
  await once(member.listen(0, "127.0.0.1"), "listening");
  const shared = new Client({
    endpoints: `127.0.0.1:${member.address().port}`,
    user: "app",
    ttlSeconds: 600,
    timeoutMs: 120_000,
  });
  t.after(() => shared.close().then(() => member.close()));
  let connections = 0;
  member.on("connection", () => connections++);
  await Promise.all(Array.from({ length: 100 }, () => shared.verify("token", "name")));
  assert.equal(logins, 1);
  assert.ok(connections <= 16, `${connections} connections`);
});

test("calls that wait to begin end with an abort or an outage", async (t) => {
  const member = createServer(() => {}); // it never answers
  await once(member.listen(0, "127.0.0.1"), "listening");
  t.after(() => member.close());
  const stalled = new Client({ endpoints: `127.0.0.1:${member.address().port}`, timeoutMs: 300 });
  const calls = Array.from({ length: 30 }, () => assert.rejects(stalled.lock("a", assert.fail), UnavailableError));
  const caller = new AbortController();
  calls.push(assert.rejects(stalled.lock("a", { signal: caller.signal }, assert.fail), /enough/));
  caller.abort(new Error("enough"));
  await Promise.all(calls);
});

test("verify denies what is no token of the name", async ({ name }) => {
  await client.lock(name, async ({ token }) => {
    assert.equal(await client.verify(token, "another"), false);
    assert.equal(await client.verify("abc", name), false);
  });
});

test("a generator is no work", async ({ name }) => {
  async function* steps() {}
  await assert.rejects(client.lock(name, steps), TypeError);
  await assert.rejects(
    client.runOnce(name, new Date(1e12), () => steps()),
    TypeError,
  );
  assert.equal(await client.runOnce(name, new Date(1e12), () => {}), true);
});

test("bad input", async () => {
  for (const options of [
    "http://127.0.0.1:2379",
    { ttl: 5 },
    { ttlSeconds: 1.5 },
    { timeoutMs: 0 },
    { endpoints: [] },
    { endpoints: "ftp://127.0.0.1" },
    { endpoints: "http://user:secret@127.0.0.1" },
    { endpoints: "http://127.0.0.1", tls: {} },
    { tls: { cacert: "" } },
    { credentials: "missing" },
  ]) {
    assert.throws(() => new Client(options), Error, JSON.stringify(options));
  }
  await assert.rejects(client.lock("a", { wait: 2 }, assert.fail), /unknown option wait/);
  await assert.rejects(client.lock("a", { waitMs: -1 }, assert.fail), RangeError);
  for (const args of [
    [{}],
    [{ shared: "false" }, assert.fail],
    [AbortSignal.abort(), assert.fail],
    [2000, assert.fail],
  ]) {
    await assert.rejects(client.lock("a", ...args), TypeError);
  }
  await assert.rejects(client.acquire(["a", "b"]), /one string/);
  await assert.rejects(client.acquire("a", {}, assert.fail), TypeError);
  for (const options of [5000, assert.fail, { retryCount: 0 }]) {
    await assert.rejects(client.acquire("a", options), TypeError);
  }
  for (const options of [{ verify: assert.fail }, assert.fail, { confirm: true }, { slots: 3 }]) {
    assert.throws(() => new Guard("/r", options), TypeError);
  }
  await assert.rejects(client.lock("", assert.fail), RefusedError);
});

test("a release is repeated after an outage", async (t) => {
  let outage = false;
  let released;
  const server = createServer((request, response) => {
    if (outage) return response.writeHead(503).end();
    if (request.url.endsWith("/close")) released();
    response.end(JSON.stringify({ session: "1-0", valid_for_ms: 600_000, granted: { token: "t" } }));
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  const flaky = new Client({ endpoints: `127.0.0.1:${server.address().port}`, timeoutMs: 5000 });
  t.after(() => flaky.close().then(() => server.close()));
  const warned = once(process, "warning");
  await flaky.lock("l", () => {
    outage = true;
  });
  assert.match((await warned)[0].message, /has not confirmed the release of l/);
  outage = false;
  await new Promise((resolve) => {
    released = resolve;
  });
});
