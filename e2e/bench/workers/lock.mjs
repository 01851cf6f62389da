// Takes and releases a lock for each line of the input, and then prints a line.
import { readFileSync } from "node:fs";
import { argv, env, stdin, stdout } from "node:process";
import { createInterface } from "node:readline";

import { Client } from "../../../bin/node/index.js"; // of `make bench-programs`

const tls = {
  ca: readFileSync(env.ETCDCTL_CACERT),
  cert: readFileSync(env.ETCDCTL_CERT),
  key: readFileSync(env.ETCDCTL_KEY),
};
const [user, password] = env.ETCDCTL_USER.split(":");
const client = new Client({ endpoints: env.ETCDCTL_ENDPOINTS.split(","), user, password, tls });

for await (const _ of createInterface({ input: stdin })) {
  await client.lock(argv[2], {}, async () => {});
  stdout.write("\n");
}
