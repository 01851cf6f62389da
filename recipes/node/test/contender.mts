// The Node contender of e2e/languages, which describes its task and its commands.

import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, type Hold } from "coordd";

const task = JSON.parse(process.argv[2] ?? "");
const input = createInterface({ input: process.stdin });
const commands = input[Symbol.asyncIterator]();

async function work({ token, sortKey, slotTokens, signal, releaseAsked }: Hold): Promise<null> {
  const stopped = once(signal, "abort");
  const asked = once(releaseAsked, "abort");
  console.log("holding", token, sortKey, ...slotTokens);
  for (;;) {
    const { value: command } = await commands.next();
    switch (command) {
      case "return":
        return null;
      case "check":
        console.log(signal.aborted ? "invalid" : "valid");
        break;
      case "spin":
        while (!signal.aborted); // no timer can fire
        console.log("invalid");
        break;
      case "await stop":
        await stopped;
        console.log("stopped");
        break;
      case "await request":
        await asked;
        console.log("asked");
        break;
      case "sleep":
        await sleep(3_600_000, undefined, { signal });
        break;
      default:
        throw Object.assign(new Error(command), { name: "RuntimeError" });
    }
  }
}

function call(client: Client): Promise<string | boolean | null | undefined> {
  const { name, value, limit, weight, wait_ms: waitMs } = task;
  switch (task.call) {
    case "leader":
      return client.leader(name);
    case "verify":
      return client.verify(value, name);
    case "once":
      return client.runOnce(name, new Date(value), { waitMs }, work);
    case "semaphore":
      return client.semaphore(name, { limit, weight, waitMs }, work);
    case "lead":
      return client.lead(name, value, async (hold) => work(hold));
    default:
      return client.lock(name, { shared: task.call === "shared", waitMs }, work);
  }
}

const { endpoints, credentials, user, password, ttl: ttlSeconds, timeout_ms: timeoutMs } = task;
const tls = task.ca && { ca: readFileSync(task.ca), cert: readFileSync(task.cert), key: readFileSync(task.key) };
const client = new Client({ endpoints, credentials, user, password, tls, ttlSeconds, timeoutMs });
process.once("SIGTERM", () => client.close());
do {
  await call(client).then(
    (result) => console.log("returned", JSON.stringify(result ?? null)),
    (error) => console.log(String(error)),
  );
} while (task.repeat);
input.close(); // the process must end without a close of the client
