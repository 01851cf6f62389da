// Usage: recipes.mjs coordd|etcd RECIPE CALLERS PREFIX
//
// The script connects, prints a line, and reads a number of seconds. For that time, each caller uses the recipe without
// pauses. Then the script prints the duration of each operation, and its own CPU time. In the recipes "one ...", all
// callers use the same name. In "new names", each call has its own. In the others, each caller has its own.
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { argv, cpuUsage, env, hrtime, stdin } from "node:process";

import { Client } from "../../../bin/node/index.js"; // of `make bench-programs`

const [system, recipe, callers, prefix] = argv.slice(2);
const [ca, cert, key] = [env.ETCDCTL_CACERT, env.ETCDCTL_CERT, env.ETCDCTL_KEY].map((file) => readFileSync(file));
const [user, password] = env.ETCDCTL_USER.split(":");
const endpoints = env.ETCDCTL_ENDPOINTS.split(",");
const names = Array.from({ length: Number(callers) }, (_, i) => `${prefix}-${recipe.startsWith("one ") ? 0 : i}`);
const slots = 8;
const nothing = () => {};

function coorddOperation() {
  const client = new Client({ endpoints, user, password, tls: { ca, cert, key } });
  let seconds = 0;
  let calls = 0;
  return {
    "free locks": (name) => client.lock(name, nothing),
    "new names": (name) => client.lock(`${name}-${calls++}`, nothing),
    "one lock": (name) => client.lock(name, nothing),
    "one shared lock": (name) => client.lock(name, { shared: true }, nothing),
    "one semaphore": (name) => client.semaphore(name, { limit: slots }, nothing),
    "free elections": (name) => client.lead(name, "", nothing),
    "due jobs": (name) => client.runOnce(name, new Date(++seconds * 1000), nothing),
  }[recipe];
}

function etcdOperation() {
  const { Etcd3 } = createRequire(new URL("../../clients/node/", import.meta.url))("etcd3");
  const client = new Etcd3({
    hosts: endpoints[0],
    credentials: { rootCertificate: ca, certChain: cert, privateKey: key },
    auth: { username: user, password },
  });
  return (name) => client.lock(name).do(nothing);
}

const operation = system === "etcd" ? etcdOperation() : coorddOperation();
await Promise.all(names.slice(0, 64).map(operation)); // so many operations at once open the connections
console.log();

const [seconds] = await once(stdin, "data");
const end = performance.now() + Number(seconds) * 1000;
const cpuBefore = cpuUsage();
const nanoseconds = [];

async function call(name) {
  do {
    const began = hrtime.bigint();
    await operation(name);
    nanoseconds.push(Number(hrtime.bigint() - began));
  } while (performance.now() < end);
}

await Promise.all(names.map(call));
const cpu = cpuUsage(cpuBefore);
console.log(JSON.stringify({ nanoseconds, cpu_seconds: (cpu.user + cpu.system) / 1e6 }));
