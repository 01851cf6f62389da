// The option notify, and the warning of a lost hold.

const assert = require("node:assert/strict");
const { EventEmitter, once } = require("node:events");
const { test } = require("node:test");
const { BusyError, Client, ClosedError, LostError, RefusedError, UnavailableError } = require("coordd");
const { connect, connectToStub, mockPauses, recordWarnings } = require("./support.cjs");

const other = connect();
const minute = 60_000;

/** Collects the events that its `notify` gets. */
class Log extends EventEmitter {
  events = [];
  notify = (event) => {
    this.events.push(event);
    this.emit("event");
  };

  get states() {
    return this.events.map(({ state }) => state);
  }

  async reach(count) {
    while (this.events.length < count) await once(this, "event");
  }
}

test("a free hold is holding and released, whatever its work does", async ({ name }) => {
  const { events, notify } = new Log();
  const client = connect({ notify });
  await assert.rejects(client.lock(`${name} 0`, () => Promise.reject(new BusyError("of another lock"))));
  await client.lock(`${name} 1`, { shared: true }, () => {});
  await client.runOnce(`${name} 2`, new Date(1e12), () => {});
  await client.semaphore(`${name} 3`, { limit: 1 }, () => {});
  await client.lead(`${name} 4`, "value", () => {});

  const expected = ["lock", "lock", "lock", "semaphore", "election"].flatMap((kind, i) =>
    ["holding", "released"].map((state) => ({ state, kind, name: `${name} ${i}`, error: undefined })),
  );
  assert.deepEqual(
    events.map(({ afterMs: _, ...event }) => event),
    expected,
  );
});

test("events have the times of the wait and of the hold", async (t) => {
  const pause = mockPauses(t);
  const log = new Log();
  const holder = await other.acquire(t.name);
  const call = connect({ notify: log.notify }).lock(t.name, () => pause(2 * minute));
  await log.reach(1);
  pause(4 * minute);
  await holder.release();
  await call;

  assert.deepEqual(log.states, ["waiting", "holding", "released"]);
  assert.deepEqual(
    log.events.map(({ afterMs }) => Math.floor((afterMs + 100) / (2 * minute))),
    [0, 2, 1],
  );
});

test("calls in the queue of the process are waiting only if they have to", async ({ name }) => {
  const log = new Log();
  const client = connect({ notify: log.notify });
  await Promise.all([1, 2, 3].map(() => client.semaphore(`${name} slots`, { limit: 3 }, () => {})));
  assert.ok(!log.states.includes("waiting"));

  log.events = [];
  await Promise.all([1, 2, 3].map(() => client.lock(name, () => {})));

  // The answer to a release and the next grant come on two connections, so either can be first.
  const others = log.states.filter((state) => state !== "released");
  assert.deepEqual(others, ["waiting", "waiting", "holding", "holding", "holding"]);
  assert.equal(log.states.length - others.length, 3);
});

test("a call without a grant says why", async ({ name }) => {
  const log = new Log();
  const client = connect({ notify: log.notify });
  const holder = await other.acquire(name);
  const busy = await client.acquire(name, { waitMs: 0 }).catch((error) => error);
  const refused = await client.acquire("").catch((error) => error);
  assert.ok(refused instanceof RefusedError);
  assert.deepEqual(log.states, ["busy", "failed"]);
  assert.deepEqual(
    log.events.map(({ error }) => error),
    [busy, refused],
  );

  const caller = new AbortController();
  const cancelled = assert.rejects(client.acquire(name, { signal: caller.signal }), /enough/);
  const closed = assert.rejects(client.acquire(name), ClosedError);
  await log.reach(4);
  await assert.rejects(client.acquire(name, { waitMs: 1 }), BusyError);
  caller.abort(new Error("enough"));
  await cancelled;
  const neverWaiting = assert.rejects(client.acquire(`${name} free`), ClosedError);
  await Promise.all([client.close(), closed, neverWaiting]);
  assert.deepEqual(log.states.slice(2), ["waiting", "waiting", "waiting", "timeout", "released", "released"]);
  await holder.release();
});

test("an outage is unavailable", async (t) => {
  const log = new Log();
  const client = await connectToStub(t, () => ({ code: 14 }), { notify: log.notify, timeoutMs: 100 });
  await assert.rejects(client.acquire("a"), UnavailableError);
  assert.deepEqual(log.states, ["unavailable"]);
});

test("each broken hold is lost and logged once", async (t) => {
  const warnings = recordWarnings(t);
  const log = new Log();
  const broken = (method) => (method === "renew" ? { valid_for_ms: 600_000, lost: ["t"] } : undefined);
  const client = await connectToStub(t, broken, { notify: log.notify });
  for (const _ of [1, 2]) {
    await assert.rejects(
      client.lock("a", () => {}),
      LostError,
    );
  }
  assert.deepEqual(log.states, ["holding", "lost", "holding", "lost"]);
  assert.deepEqual(warnings(), Array(2).fill("CoorddWarning: lost a: it was broken"));
});

test("a broken hold is lost even if its work throws", async (t) => {
  const warnings = recordWarnings(t);
  t.mock.method(AbortSignal, "timeout", () => new AbortController().signal); // a busy machine may answer late
  const log = new Log();
  const broken = (method) => (method === "renew" ? { valid_for_ms: 600_000, lost: ["t"] } : undefined);
  const client = await connectToStub(t, broken, { notify: log.notify });
  await assert.rejects(
    client.lock("a", () => Promise.reject(new Error("fenced"))),
    /fenced/,
  );
  assert.deepEqual(log.states, ["holding", "lost"]);
  assert.deepEqual(warnings(), ["CoorddWarning: lost a: it was broken"]);
});

test("the error of a work does not wait long for news of a loss", { timeout: minute }, async (t) => {
  const log = new Log();
  const unanswered = (method) => (method === "renew" ? { code: 14 } : undefined);
  const client = await connectToStub(t, unanswered, { notify: log.notify });
  await assert.rejects(
    client.lock("a", () => Promise.reject(new Error("failed"))),
    /failed/,
  );
  assert.deepEqual(log.states, ["holding", "released"]);
});

test("a loss is reported as soon as it is known", async (t) => {
  const warnings = recordWarnings(t);
  const pause = mockPauses(t);
  const log = new Log();
  const client = await connectToStub(t, () => undefined, { notify: log.notify });
  const hold = await client.acquire("a");
  pause(11 * minute);
  assert.ok(hold.signal.aborted);
  await log.reach(2);
  assert.equal(log.events[1].error, hold.signal.reason);
  assert.deepEqual(warnings(), ["CoorddWarning: lost a: it was not renewed in time"]);

  await assert.rejects(hold.release(), LostError);
  assert.deepEqual(log.states, ["holding", "lost"]);
});

test("a notify that fails harms nothing", async (t) => {
  const warnings = recordWarnings(t);
  const notify = ({ state }) => {
    if (state === "holding") throw new Error("thrown");
    return Promise.reject(new Error("rejected"));
  };
  assert.equal(await connect({ notify }).lock(t.name, () => "result"), "result");
  assert.deepEqual(warnings(), [
    "CoorddWarning: the notify function has failed: thrown",
    "CoorddWarning: the notify function has failed: rejected",
  ]);
  assert.throws(() => new Client({ notify: "log" }), TypeError);
});
