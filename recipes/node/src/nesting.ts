// Which acquisitions the running code belongs to. Promises, timers and callbacks inherit them.

import { AsyncLocalStorage } from "node:async_hooks";

export interface Holder {
  /** Is equal for acquisitions that wait in one queue of a cluster. */
  readonly key: string;
  readonly isHolding: boolean;
}

const holders = new AsyncLocalStorage<readonly Holder[]>();

/** Returns the holders under which the caller runs, of all clients. */
export function enclosingHolders(): Holder[] {
  return holders.getStore()?.filter(({ isHolding }) => isHolding) ?? [];
}

/** Runs a function under a holder. */
export function runUnder<T>(holder: Holder, work: () => T): T {
  return holders.run([...enclosingHolders(), holder], work);
}

/** Puts the rest of the calling code under a holder. After an `await`, this no longer reaches a function's caller. */
export function continueUnder(holder: Holder): void {
  holders.enterWith([...enclosingHolders(), holder]);
}
