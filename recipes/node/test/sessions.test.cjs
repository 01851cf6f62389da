// What a free lock costs, and what the answer to its release means.

const assert = require("node:assert/strict");
const { subscribe, unsubscribe } = require("node:diagnostics_channel");
const { test } = require("node:test");
const { LostError } = require("coordd");
const { connect, connectToStub, mockPauses, recordWarnings, runProgram } = require("./support.cjs");

const nothing = () => {};

/** Returns a client of a stub whose releases report, and the calls so far. `change` may replace an answer. */
async function connectToReporting(t, change = nothing) {
  const calls = [];
  let sessions = 0;
  const answers = {
    open: () => ({ session: `s${++sessions}`, valid_for_ms: 600_000 }),
    acquire: () => ({ granted: { token: "t", create_revision: "7" }, release_reports: true }),
    release: () => ({ released: true, held_revision: "7" }),
  };
  const client = await connectToStub(t, (method, request) => {
    calls.push(method);
    return change(method, request) ?? answers[method]?.();
  });
  return { client, calls };
}

const releaseAnswers = (answer) => (method) => (method === "release" ? answer : undefined);

test("a free lock is two calls, and close ends the idle session", async (t) => {
  const { client, calls } = await connectToReporting(t);
  await client.lock("a", nothing);
  await client.lock("a", nothing);
  await client.close();
  assert.deepEqual(calls, ["open", "acquire", "release", "acquire", "release", "close"]);
});

test("an idle session serves any recipe and name", async (t) => {
  const paths = [];
  const note = ({ request }) => paths.push(request.path.split("/").pop());
  subscribe("http.client.request.start", note);
  t.after(() => unsubscribe("http.client.request.start", note));

  const client = connect();
  await client.lock(t.name, nothing);
  await client.lock(`${t.name} 2`, nothing);
  await client.semaphore(`${t.name} 3`, { limit: 1 }, nothing);
  await client.lead(`${t.name} 4`, "v", nothing);
  await client.close();

  const count = (call) => paths.filter((path) => path === call).length;
  assert.deepEqual(["open", "renew", "release", "close"].map(count), [1, 0, 4, 1]);
});

test("a session ends after 64 holds", async (t) => {
  const { client, calls } = await connectToReporting(t);
  for (let i = 0; i < 65; i++) await client.lock(`order ${i}`, nothing);

  const hold = ["acquire", "release"];
  assert.deepEqual(calls, ["open", ...Array(64).fill(hold).flat(), "close", "open", ...hold]);
});

test("an idle session lets the process exit", async ({ name }) => {
  await runProgram(({ connect }, name) => connect().lock(name, () => {}), name);
});

test("a hold in a session that was idle keeps the process alive", async ({ name }) => {
  const main = async ({ connect }, name) => {
    const client = connect();
    await client.lock(name, () => {});
    await client.lock(name, () => new Promise((resolve) => setTimeout(resolve, 300).unref()));
    console.log("done");
  };
  assert.equal((await runProgram(main, name)).stdout, "done\n");
});

test("an idle session is not used once its renewal is due", async (t) => {
  const pause = mockPauses(t);
  const { client, calls } = await connectToReporting(t);
  await client.lock("a", nothing);
  pause(200_000);
  await client.lock("a", nothing);
  assert.deepEqual(calls, ["open", "acquire", "release", "open", "acquire", "release"]);
});

for (const [refusal, code] of Object.entries({ ended: 10, denied: 7, "over a limit": 8 })) {
  test(`a try replaces an idle session that is ${refusal}`, async (t) => {
    let refused;
    const { client } = await connectToReporting(t, (_, { session }) =>
      refused?.includes(session) ? { code } : undefined,
    );
    await client.lock("a", () => client.lock("b", nothing));
    refused = ["s1", "s2"];
    assert.equal(await client.lock("a", { waitMs: 0 }, () => "done"), "done");
  });
}

test("a repeated release is no loss", async (t) => {
  const { client } = await connectToReporting(t, releaseAnswers({ held_revision: "7" }));
  await client.lock("a", nothing);
});

test("a release without a record ends the session", async (t) => {
  const { client, calls } = await connectToReporting(t, releaseAnswers({ released: true }));
  await client.lock("a", nothing);
  assert.deepEqual(calls, ["open", "acquire", "release", "close"]);
});

for (const answer of [{ held_revision: "0" }, { released: true, held_revision: "8" }, {}, { code: 10 }]) {
  test(`the answer ${JSON.stringify(answer)} to a release is a loss`, async (t) => {
    const warnings = recordWarnings(t);
    const { client, calls } = await connectToReporting(t, releaseAnswers(answer));
    await assert.rejects(client.lock("a", nothing), LostError);
    assert.equal(calls.at(-1), "close");
    assert.equal(warnings().length, 1);
  });
}
