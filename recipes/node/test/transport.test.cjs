// Failures of members. ANSWERS names a file of responses, each with the code of its refusal, or null for an outage.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const { createServer } = require("node:http");
const { join } = require("node:path");
const { test } = require("node:test");
const { Client } = require("coordd");
const { Connections } = require(join(require.resolve("coordd"), "../connections.js"));

const generous = { ttlSeconds: 600, timeoutMs: 600_000 };
const current = JSON.stringify({ standing: "STANDING_CURRENT" });

async function clientOf(t, handler) {
  const server = createServer(handler);
  await once(server.listen(0, "127.0.0.1"), "listening");
  const client = new Client({ endpoints: `127.0.0.1:${server.address().port}`, ...generous });
  t.after(() => client.close().then(() => server.close().closeAllConnections()));
  return client;
}

for (const { status, body, refusal } of require(process.env.ANSWERS)) {
  test(`HTTP ${status} with ${JSON.stringify(body)}`, async (t) => {
    let calls = 0;
    const client = await clientOf(t, (_, response) =>
      refusal || calls++ === 0 ? response.writeHead(status).end(body) : response.end(current),
    );
    if (refusal) await assert.rejects(client.verify("token", "a"), { name: "RefusedError", code: refusal });
    else assert.equal(await client.verify("token", "a"), true);
  });
}

for (const [what, fail] of Object.entries({
  silence: () => {},
  "HTTP 503": (response) => response.writeHead(503).end(),
})) {
  test(`after ${what}, no other old connection is tried`, async (t) => {
    const old = new Set();
    let ill = false;
    let failures = 0;
    const client = await clientOf(t, ({ socket }, response) => {
      if (!ill) old.add(socket);
      if (ill && old.has(socket) && ++failures === 1) fail(response);
      else response.end(current);
    });
    await Promise.all(Array.from({ length: 8 }, () => client.verify("token", "a")));
    ill = true;
    await client.verify("token", "a");
    assert.ok(failures <= 1, `${failures} calls have used an old connection`);
  });
}

test("a silent connection is left soon, however long the outage", async (t) => {
  const timeouts = [];
  t.mock.method(Connections.prototype, "post", async (_path, _request, { timeoutMs }) => {
    if (timeouts.push(timeoutMs) < 5) throw new Error("timed out");
    return { answer: {} };
  });
  await new Client({ endpoints: "127.0.0.1:1", ...generous }).verify("token", "a");
  assert.ok(Math.max(...timeouts) < 10_000, String(timeouts));
});
