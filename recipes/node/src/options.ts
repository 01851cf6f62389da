// The options of the client and of its calls, and their checks.

import type { Access } from "./access.js";
import { checkOptions, type Kinds } from "./arguments.js";
import type { Notify } from "./events.js";
import type { Work } from "./hold.js";

export interface ClientOptions extends Access {
  /**
   * After how long the holds of a dead or frozen program end; by default 10. A holder that cannot renew is told to stop
   * one grace period earlier, which is a tenth of this time, but at most a second.
   *
   * Code that blocks the event loop stops the renewals. Holds survive repeated blocks of up to a quarter of this time.
   * Timers that run back to back count as one block, because Node reads no answers between them. Raise it for longer
   * blocks, or if holds must survive the failure of a member during such blocks.
   */
  ttlSeconds?: number;
  /** How long a call tries the members before it rejects with an `UnavailableError`; by default 10,000. */
  timeoutMs?: number;
  /** What lists of holders show, by default the host and the process ID. */
  identity?: string;
  /**
   * Lets a call keep waiting for a hold while no member answers. It then rejects with an `UnavailableError` only if the
   * cluster is still unreachable after `waitMs`, or if a certificate fails at every member. The option changes nothing
   * for refusals, for `waitMs: 0`, or once the hold is granted.
   */
  waitThroughOutages?: boolean;
  /**
   * The default of {@link AcquireOptions.maxHoldMs} for `lock`, `acquire` and `semaphore`. It never applies to `lead` or
   * `runOnce`. It admits a second holder while the first may still run, so protect your writes with the fencing token.
   */
  maxHoldMs?: number;
  /**
   * Gets an event when a call begins to wait, gets its hold, or ends, as for metrics. The events of one call come in
   * order, and before it settles. If the function throws or rejects, the client emits a warning and goes on. It is not
   * awaited.
   */
  notify?: Notify;
}

export interface AcquireOptions {
  /**
   * After how long the call rejects with a `BusyError`. By default it waits forever. With 0, it asks the cluster
   * immediately, and gets a semaphore that has room for the holders, all waiters and its own weight.
   */
  waitMs?: number;
  /** Ends the wait, without letting a silent cluster delay the cleanup, or aborts the signal of the hold. */
  signal?: AbortSignal;
  /** Is shown in lists of holders. */
  reason?: string;
  /**
   * How long the hold may last, from the grant. By default there is no limit, and `Infinity` turns the client's off.
   *
   * When the time has passed, the hold is lost: its `signal` aborts with a `LostError`. One grace period later (a tenth
   * of the TTL, at most a second), it is released **even if the work still runs**. That admits a second holder, as the
   * expiry of a lock in Redis does, so protect your writes with the fencing token.
   *
   * The call still settles only when the work has ended. Work that ends in time is no loss, however long its release
   * takes. Code that blocks the event loop delays the release, but `signal.aborted` tells it of the loss.
   */
  maxHoldMs?: number;
}

export interface LockOptions extends AcquireOptions {
  /** Allows other shared holders at the same time. */
  shared?: boolean;
}

export interface SemaphoreOptions extends AcquireOptions {
  /**
   * The first use stores it. A higher one raises the stored limit if nobody holds or waits, and a lower one applies
   * only to this call. Neither applies once an operator has set the limit.
   */
  limit?: number;
  /** How many slots to hold; by default 1. */
  weight?: number;
}

export interface LeadOptions extends AcquireOptions {
  /** Leaves out the leader's key below `NAME/`, with which it excludes the leaders of etcd's library and etcdctl. */
  noEtcdKey?: boolean;
}

export interface ShutdownOptions {
  /** How long locks, semaphores and jobs may go on before they are told to stop; by default 10,000. */
  waitMs?: number;
}

/** The last arguments of a call that runs work. */
export type Arguments<Options, T> = [work: Work<T>] | [options: Options, work: Work<T>];

const clientKinds = {
  endpoints: "String Array",
  credentials: "String",
  user: "String",
  password: "String",
  tls: "Object",
  ttlSeconds: "Number",
  timeoutMs: "Number",
  identity: "String",
  waitThroughOutages: "Boolean",
  maxHoldMs: "Number",
  notify: "Function",
};
const pem = "String Uint8Array";

export const acquireKinds = { waitMs: "Number", signal: "AbortSignal", reason: "String", maxHoldMs: "Number" };
export const lockKinds = { ...acquireKinds, shared: "Boolean" };
export const semaphoreKinds = { ...acquireKinds, limit: "Number", weight: "Number" };
export const leadKinds = { ...acquireKinds, noEtcdKey: "Boolean" };

export function checkClientOptions(options: ClientOptions): void {
  checkOptions(options, clientKinds);
  checkOptions(options.tls ?? {}, { ca: pem, cert: pem, key: pem });
  checkTTL(options.ttlSeconds);
  checkPositive("timeoutMs", options.timeoutMs);
  checkPositive("maxHoldMs", options.maxHoldMs);
}

export function checkAcquireOptions(options: AcquireOptions, kinds: Kinds): void {
  checkOptions(options, kinds);
  checkWait(options.waitMs);
  checkPositive("maxHoldMs", options.maxHoldMs);
}

export function checkShutdownOptions(options: ShutdownOptions): void {
  checkOptions(options, { waitMs: "Number" });
  checkWait(options.waitMs);
}

/** Returns the checked options and work of a call. */
export function split<Options extends AcquireOptions, T>(
  args: Arguments<Options, T>,
  kinds: Kinds,
): [Partial<Options>, Work<T>] {
  const [options = {}, work] = args.length === 1 ? [{}, args[0]] : args;
  if (typeof work !== "function" || args.length > 2) {
    throw new TypeError("the last argument must be the function that does the work");
  }
  checkAcquireOptions(options, kinds);
  return [options as Partial<Options>, work];
}

function checkTTL(ttlSeconds: number | undefined): void {
  if (ttlSeconds === undefined) return;
  if (!Number.isInteger(ttlSeconds) || ttlSeconds < 1 || ttlSeconds > 86_400) {
    throw new RangeError(`ttlSeconds is ${ttlSeconds}; give whole seconds from 1 to 86400`);
  }
}

function checkPositive(name: string, value: number | undefined): void {
  if (value === undefined) return;
  if (!(value > 0)) throw new RangeError(`${name} is ${value}; give a number above 0`);
}

function checkWait(waitMs: number | undefined): void {
  if (waitMs === undefined) return;
  if (!(waitMs >= 0)) throw new RangeError(`waitMs is ${waitMs}; give a number from 0`);
}
