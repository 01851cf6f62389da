// The wait for a renewed password, on a fake clock. CREDENTIALS names a credentials folder.

const assert = require("node:assert/strict");
const { join } = require("node:path");
const { test } = require("node:test");
const { RefusedError } = require("coordd");

const internal = (file) => require(join(require.resolve("coordd"), "..", file));
const { Login } = internal("login.js");
const { PasswordGrace } = internal("password.js");
const { Settings } = internal("settings.js");

/** Returns the logins of a client, with a member that demands one for each request. */
function setUp(t, access = {}) {
  const state = { ms: 100_000, logins: 0, accepts: true };
  t.mock.method(internal("time.js"), "now", () => state.ms);
  const post = async () => {
    state.logins++;
    if (state.accepts) return { answer: { token: String(state.ms) } };
    throw new RefusedError("etcdserver: authentication failed, invalid user ID or password", 3);
  };
  const request = async (token) => {
    if (!state.accepts || token !== String(state.ms)) throw new RefusedError("etcdserver: invalid auth token", 16);
  };
  const grace = new PasswordGrace();
  const login = new Login(new Settings({ credentials: process.env.CREDENTIALS, ...access }), { post }, grace);
  const call = (accepts) => {
    state.accepts = accepts;
    return login.withToken({ url: new URL("https://127.0.0.1:1"), timeoutMs: 1000 }, request);
  };
  const waitsAfterRefusal = () => call(false).then(assert.fail, (error) => grace.mayPass(error));
  return { state, logIn: () => call(true), waitsAfterRefusal };
}

test("the first login is final", async (t) => {
  assert.equal(await setUp(t).waitsAfterRefusal(), false);
});

test("a given password cannot change", async (t) => {
  const { logIn, waitsAfterRefusal } = setUp(t, { password: "fixed" });
  await logIn();
  assert.equal(await waitsAfterRefusal(), false);
});

test("each rotation gets 30 seconds, and as many logins", async (t) => {
  const { state, logIn, waitsAfterRefusal } = setUp(t);
  for (let rotation = 0; rotation < 2; rotation++) {
    await logIn();
    const began = state.ms;
    state.logins = 0;
    while ((await waitsAfterRefusal()) && state.ms < began + 60_000) state.ms += 250;
    assert.deepEqual([state.ms - began, state.logins], [30_000, 31]);
    state.ms += 1000;
  }
});
