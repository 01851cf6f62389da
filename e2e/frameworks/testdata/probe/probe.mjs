// What lets a test watch and steer an application. See frameworks_test.go.

import { appendFileSync, existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, ClosedError } from "coordd";

const pm2DefaultKillTimeoutMs = 1600;
let current;

const signalled = new Promise((resolve) => process.once("SIGINT", resolve));
process.once("exit", () => record("exited")); // not if pm2 kills the process

export function record(event) {
  appendFileSync("events", `${process.pid} ${event}\n`);
}

/** Returns a client that records its events, and whose holds do not expire during a test. */
export function client(options) {
  const notify = ({ state, name }) => record(`${state} ${name}`);
  current = new Client({ ...options, ttlSeconds: 3600, timeoutMs: 100_000, notify });
  record("started");
  return current;
}

export async function awaitGate(name) {
  while (!existsSync(`${name}.open`)) await sleep(20);
}

/** Resolves when the application's own handler of pm2's signal has had its turn. */
export async function awaitSignal() {
  await signalled;
  await sleep(0);
}

/** Resolves when the client has been shutting down for longer than pm2 waits by default. */
export async function outlastDefaultKillTimeout() {
  try {
    // A shutdown tells leaders to stop immediately.
    await current.lead(`probe/${process.pid}`, "", ({ signal }) => sleep(3_600_000, null, { signal }));
  } catch (error) {
    if (!(error instanceof ClosedError)) throw error;
  }
  await sleep(pm2DefaultKillTimeoutMs + 500);
}
