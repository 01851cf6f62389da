// Holds a lock. For each line of its input, it takes another one and checks the first.
const { createInterface } = require("node:readline");
const { Client } = require("coordd");

const client = new Client({ ttlSeconds: Number(process.argv[2]), timeoutMs: 120_000 });
const options = { waitMs: 120_000 };
client.lock("shop/node", options, async ({ signal }) => {
  for await (const line of createInterface({ input: process.stdin })) {
    await client.lock(`shop/node after ${line}`, options, async () => signal.throwIfAborted());
    console.log("ok");
  }
});
