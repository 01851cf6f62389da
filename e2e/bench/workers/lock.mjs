// Usage: lock.mjs NAME [COUNT]
//
// Each line of the input is a number of milliseconds. The script holds a lock for that time, and then prints a line. With
// COUNT, it first takes that many other locks, and keeps them.
import { readFileSync } from "node:fs";
import { argv, env, stdin, stdout } from "node:process";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import { Client } from "../../../bin/node/index.js"; // of `make bench-programs`

const tls = {
  ca: readFileSync(env.ETCDCTL_CACERT),
  cert: readFileSync(env.ETCDCTL_CERT),
  key: readFileSync(env.ETCDCTL_KEY),
};
const [user, password] = env.ETCDCTL_USER.split(":");
const client = new Client({ endpoints: env.ETCDCTL_ENDPOINTS.split(","), user, password, tls });

for (let i = 0; i < Number(argv[3] ?? 0); i++) {
  await new Promise((resolve, reject) => {
    const keep = () => new Promise(() => resolve());
    client.lock(`${argv[2]}-${i}`, {}, keep).catch(reject);
  });
}

for await (const line of createInterface({ input: stdin })) {
  await client.lock(argv[2], {}, async () => {
    if (Number(line) > 0) await sleep(Number(line));
  });
  stdout.write("\n");
}
