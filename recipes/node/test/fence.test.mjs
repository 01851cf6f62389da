// The check of tokens. e2e/languages runs this, with the path of recipes/fence/vectors.json in VECTORS.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { Guard, parseToken } from "coordd";

const vectors = JSON.parse(readFileSync(process.env.VECTORS, "utf8"));

const tokenOf = (revision, resource = "/r") => `f1:000000000000cafe:0:x:${revision}::${resource}:q/${revision}`;

const resultOf = (guard, token) => guard.admit(token, () => "ok").catch((error) => error.reason);

async function resultsOf(guard, tokens) {
  const results = [];
  for (const token of tokens) results.push(await resultOf(guard, token));
  return results;
}

test("tokens", () => {
  for (const { text, cluster, epoch, mode, revision, slot, resource, key, sort_key: sortKey } of vectors.tokens) {
    const numbers = { cluster, epoch: BigInt(epoch), shared: mode === "s", revision: BigInt(revision) };
    assert.deepEqual(parseToken(text), { ...numbers, slot, resource, key, sortKey });
  }
});

test("malformed", async () => {
  for (const text of [...vectors.malformed, undefined]) {
    assert.equal(await resultOf(new Guard("/r"), text), "malformed", text);
  }
});

test("names", async () => {
  for (const { name, resource } of vectors.names) {
    assert.equal(await resultOf(new Guard(name), tokenOf(1, resource)), "ok", name);
  }
});

test("a refusal names the resource as it was given", async () => {
  await assert.rejects(new Guard("/job(1)").admit(tokenOf(1), assert.fail), /not for \/job\(1\)$/);
});

test("checks", async () => {
  for (const { name, steps } of vectors.checks) {
    const { resource, slot } = parseToken(steps[0].token);
    const tokens = steps.map((step) => step.token);
    const want = steps.map((step) => step.result);
    assert.deepEqual(await resultsOf(new Guard(resource, { slots: [slot] }), tokens), want, name);
  }
});

test("a made-up token locks nobody out", async () => {
  const asked = [];
  const confirm = async (token) => {
    asked.push(token);
    return token !== tokenOf(999);
  };
  const tokens = [5, 999, 5, 6, 5].map((revision) => tokenOf(revision));
  assert.deepEqual(await resultsOf(new Guard("/r", { confirm }), tokens), ["ok", "stale", "ok", "ok", "stale"]);
  assert.deepEqual(asked, [tokenOf(5), tokenOf(999), tokenOf(6)]);
});

test("the next holder waits for a write in progress", async () => {
  const guard = new Guard("/r");
  const writes = [];
  const slow = guard.admit(tokenOf(1), () => setImmediate().then(() => writes.push(1)));
  await Promise.all([slow, guard.admit(tokenOf(2), () => writes.push(2))]);
  assert.deepEqual(writes, [1, 2]);
});

test("the holder writes while a higher token is being confirmed", async () => {
  const confirm = async (token) => token === tokenOf(1) || (await resultOf(guard, tokenOf(1))) === "ok";
  const guard = new Guard("/r", { confirm });
  assert.deepEqual(await resultsOf(guard, [tokenOf(1), tokenOf(2), tokenOf(1)]), ["ok", "ok", "stale"]);
});
