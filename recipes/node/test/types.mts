// This is only compiled, as in a project that has neither Node's types nor Symbol.asyncDispose.

import { type AcquiredHold, Client, fenceTransaction, type HoldEvent } from "coordd";

const events: HoldEvent[] = [];
const client = new Client({ maxHoldMs: 1000, notify: (event) => events.push(event) });
const hold: AcquiredHold = await client.acquire("report");
await fenceTransaction(hold, async (statement) => [statement.length]);
// @ts-expect-error: the function must return the statement's promise
await fenceTransaction(hold, () => {});
await hold.release();
await client.shutdown({ waitMs: 1000 });

// @ts-expect-error: the package must not declare the symbol for such a project
export const missing = Symbol.asyncDispose;
