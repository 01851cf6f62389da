// Locks, semaphores, elections and jobs that run once.

import { hostname } from "node:os";
import { withEnvironment } from "./access.js";
import { holdUntilRelease } from "./acquired.js";
import { Acquisition, type AttemptWork, type Context } from "./acquisition.js";
import { isForeignToken } from "./answers.js";
import type { Target } from "./attempt.js";
import { Code, isRefusal } from "./errors.js";
import type { AcquiredHold } from "./hold.js";
import { runJob } from "./job.js";
import { Lifecycle } from "./lifecycle.js";
import { continueUnder } from "./nesting.js";
import {
  type AcquireOptions,
  type Arguments,
  acquireKinds,
  type ClientOptions,
  checkAcquireOptions,
  checkClientOptions,
  checkShutdownOptions,
  type LeadOptions,
  type LockOptions,
  leadKinds,
  lockKinds,
  type SemaphoreOptions,
  type ShutdownOptions,
  semaphoreKinds,
  split,
} from "./options.js";
import { Queues } from "./queue.js";
import { Sessions } from "./session.js";
import { Settings } from "./settings.js";
import { Transport } from "./transport.js";
import { Warnings } from "./warnings.js";

/** How long `shutdown` waits for work that it has told to stop. */
const shutdownStopMs = 2000;

/**
 * A client of one cluster. It connects on first use, and lets the process exit while it is idle.
 *
 * It emits a process warning of the type `CoorddWarning` for each lost hold and each outage that it waits through. It
 * also passes on each warning of the cluster once, such as that the name is in use as another kind, or that a semaphore
 * has another limit. `process.on("warning", …)` hands them to your logger.
 *
 * Other programs and operators:
 *
 * - Locks and elections exclude those of Go and `coordctl`. If the user may read and write `NAME/`, they put a key
 *   there, and also exclude those of `etcdctl` and etcd's libraries.
 * - `coordctl auth enable` ends a lock from before it, unless the user may also write `NAME/`.
 * - After a restore of the cluster, jobs that ran since the backup run again, and each `Guard` must be replaced.
 *
 * Costs and limits:
 *
 * - Calls for one name wait in order inside the process. Only the first, or up to 8 for a shared lock, wait in the
 *   cluster and show in `coordctl locks`. So a thousand waiters cost the cluster no more than one. Each gets its own
 *   grant and token, so other hosts get their turn in between.
 * - A client waits for 128 names at a time. With more, the names take turns and keep their places, so a grant is
 *   noticed about a second later for each 128 names.
 * - With several endpoints, a wait of more than 0.5 s also polls a second member, so that a silent one does not delay
 *   the grant. If a client waits for more than 32 names, some or all of them poll only one member.
 * - A free lock costs two calls and two commits. For up to a quarter of the TTL, its session then serves the next hold
 *   of any name. Opening and closing a session cost a call and a commit each.
 * - A session serves at most 64 holds. Each leaves a key in the store until the session ends, and
 *   `coordctl limit --keys` counts those keys.
 * - While a client has 16 sessions, further holds and waiters share sessions in groups of 32. Breaking a lock ends only
 *   that hold.
 * - Revoking a session's lease, or the user's permission for any name that the session has served, ends all its holds.
 * - If no member answers a release, the call warns and returns its result. The client keeps trying until it is closed
 *   or the process ends. After that, others wait for the TTL.
 */
export class Client {
  readonly #lifecycle = new Lifecycle();
  readonly #context: Context;
  readonly #identity: string;
  readonly #maxHoldMs: number;

  constructor(options: ClientOptions = {}) {
    checkClientOptions(options);
    const {
      ttlSeconds = 10,
      timeoutMs = 10_000,
      identity = `${hostname()}/${process.pid}`,
      waitThroughOutages = false,
      maxHoldMs = Infinity,
      notify,
      ...access
    } = options;

    const memberTimeoutMs = Math.min((ttlSeconds * 1000) / 8, timeoutMs / 4, 2000);
    const transport = new Transport(new Settings(withEnvironment(access)), memberTimeoutMs, (error) => {
      for (const acquisition of this.#lifecycle.acquisitions) acquisition.noteOutage(error);
    });
    this.#context = {
      transport,
      sessions: new Sessions(transport, { ttlSeconds, timeoutMs }),
      queues: new Queues(),
      warnings: new Warnings(),
      notify,
      timeoutMs,
      waitThroughOutages,
    };
    this.#identity = identity;
    this.#maxHoldMs = maxHoldMs;
  }

  /**
   * Runs work under a lock, and returns its result. If the lock has not lasted to the end of the work, it rejects with a
   * `LostError`, unless the work throws an error of its own.
   *
   * The lock is not reentrant. A call warns if it has waited a second for a lock that the calling code holds.
   */
  lock<T>(name: string, ...args: Arguments<LockOptions, T>): Promise<T> {
    return this.#lifecycle.call(async () => {
      const [{ shared, maxHoldMs = this.#maxHoldMs, ...options }, work] = split(args, lockKinds);
      return this.#run({ kind: shared ? "shared_lock" : "lock", name }, { ...options, maxHoldMs }, (hold) =>
        work(hold),
      );
    });
  }

  /**
   * Waits for a lock like `lock`, and returns the hold. Call its `release`, or declare it with `await using`. Until then
   * it is renewed and keeps the process alive, even if its `signal` has aborted or nothing refers to it. Only
   * `maxHoldMs` ends a hold that was forgotten.
   *
   * The client follows the holder's code with an `AsyncLocalStorage`. So its warning about a nested lock can miss a
   * hold that another function has acquired, and can appear needlessly in work that began in the same tick or on the
   * same connection. Neither happens with `lock`.
   */
  acquire(name: string, options: LockOptions = {}, ...extra: never[]): Promise<AcquiredHold> {
    return this.#lifecycle.call(async () => {
      if (extra.length > 0) throw new TypeError("acquire takes only a name and options; lock takes a function");
      checkAcquireOptions(options, lockKinds);
      const { shared, maxHoldMs = this.#maxHoldMs } = options;

      const target: Target = { kind: shared ? "shared_lock" : "lock", name };
      const acquisition = this.#newAcquisition(target, { ...options, maxHoldMs });
      continueUnder(acquisition);
      return holdUntilRelease((work) => this.#lifecycle.run(acquisition, options.signal, work));
    });
  }

  /** Runs work with slots of a semaphore, like `lock`. */
  semaphore<T>(name: string, ...args: Arguments<SemaphoreOptions, T>): Promise<T> {
    return this.#lifecycle.call(async () => {
      const [{ limit, weight, maxHoldMs = this.#maxHoldMs, ...options }, work] = split(args, semaphoreKinds);
      return this.#run({ kind: "semaphore", name, limit, weight }, { ...options, maxHoldMs }, (hold) => work(hold));
    });
  }

  /**
   * Runs work as the leader of an election, like `lock`. Others read `value`, such as an address, with `leader`. The
   * client's `maxHoldMs` does not apply.
   */
  lead<T>(name: string, value: string, ...args: Arguments<LeadOptions, T>): Promise<T> {
    return this.#lifecycle.call(async () => {
      const [{ noEtcdKey, ...options }, work] = split(args, leadKinds);
      const target: Target = { kind: "election", name, value, no_etcd_key: noEtcdKey || undefined };
      return this.#run(target, options, (hold) => work(hold));
    });
  }

  /** Returns the value of an election's leader, or undefined if nobody leads. */
  async leader(name: string): Promise<string | undefined> {
    try {
      return (await this.#ask<{ leader: { value?: string } }>("elections/getleader", { name })).leader.value ?? "";
    } catch (error) {
      if (isRefusal(error, Code.notFound)) return undefined;
      throw error;
    }
  }

  /**
   * Runs a job under a lock, unless it has run for the scheduled time or a later one. Returns whether it ran here. The
   * client's `maxHoldMs` does not apply.
   *
   * A job that throws has run. But the next caller runs the job again in these cases:
   *
   * - Its `signal` aborts before it has ended, as by `close` or by this call's `maxHoldMs`, even if it then returns.
   * - The lock is lost before the run is recorded.
   * - It throws after `shutdown` was called, because the end of the program may be the cause.
   *
   * In a leader, do not pass the leader's `signal` as the job's: each `shutdown` would abort the job, and repeat it.
   *
   * It waits while another host runs the job. Pass the time that is due, never the next one: a time that is over an
   * hour ahead makes later calls fail, as docs/guides/troubleshooting.md of coordd explains.
   *
   * Do not also start the job with `coordctl run --once-per`, which counts periods differently.
   * `coordctl run --schedule` agrees with this call, and `coordctl jobs` shows the runs of both.
   */
  runOnce(name: string, scheduled: Date, ...args: Arguments<AcquireOptions, unknown>): Promise<boolean> {
    return this.#lifecycle.call(async () => {
      const [options, work] = split(args, acquireKinds);
      const job = { name, scheduled: scheduled.toISOString(), work, isShuttingDown: () => !this.#lifecycle.isOpen };
      return this.#run({ kind: "lock", name }, options, (hold, attempt) => runJob(job, hold, attempt));
    });
  }

  /** Asks the cluster whether a token holds the lock, semaphore or election of this name now. */
  async verify(token: string, name: string): Promise<boolean> {
    try {
      return (await this.#ask<{ standing?: string }>("holds/verify", { token, name })).standing === "STANDING_CURRENT";
    } catch (error) {
      if (isForeignToken(error)) return false;
      throw error;
    }
  }

  /**
   * Ends the client gracefully, as for a deploy.
   *
   * 1. Waits and new calls for a hold reject with a `ClosedError`, and the signals of leaders abort with one. `leader`
   *    and `verify` still work.
   * 2. Locks, semaphores and jobs go on, and jobs are recorded, until all have ended or `waitMs` has passed. A call of
   *    `close` cuts this time short. Their work may still wait for further locks, slots and jobs of this client, as long
   *    as its own hold is valid. Only calls made from the holder's own async context (see `AsyncLocalStorage`) count as
   *    its work.
   * 3. It then acts like `close`, but waits at most 2 seconds for work that is left.
   *
   * No hold is released while its work runs. Let your process manager wait for more than `waitMs` plus those 2 seconds,
   * as with pm2's `kill_timeout`. Work under a hold must not await this call, which waits for that work.
   *
   * **Catch `ClosedError` wherever you await a call.** An error that leaves your own async function or module uncaught
   * ends the process, so that its jobs run again and others wait for the TTL. A call whose promise you ignore is safe.
   */
  async shutdown(options: ShutdownOptions = {}): Promise<void> {
    checkShutdownOptions(options);
    await this.#lifecycle.drain(options.waitMs ?? 10_000);
    await this.#close(shutdownStopMs);
  }

  /**
   * Ends all waits and aborts the signals of all holds, with a `ClosedError`. Each hold is kept until its work has ended
   * or its `release` is called. Resolves when all are released, or after `timeoutMs`.
   *
   * A job that it interrupts runs again: `shutdown` lets jobs finish. As there, catch `ClosedError` around each call.
   */
  close(): Promise<void> {
    return this.#close(this.#context.timeoutMs);
  }

  async #close(timeoutMs: number): Promise<void> {
    const { transport, sessions, warnings } = this.#context;
    await this.#lifecycle.close(timeoutMs);
    for (const { isHolding, target } of this.#lifecycle.acquisitions) {
      if (isHolding) warnings.showHeldAfterClose(target.name);
    }
    await sessions.close();
    transport.close();
  }

  async #ask<T>(method: string, request: object): Promise<T> {
    const { transport, timeoutMs } = this.#context;
    this.#lifecycle.requireNotClosed();
    return (await transport.limited<T>("begin", method, request, { timeoutMs })).answer;
  }

  #run<T>(target: Target, options: AcquireOptions, work: AttemptWork<T>): Promise<T> {
    return this.#lifecycle.run(this.#newAcquisition(target, options), options.signal, work);
  }

  /** Returns an acquisition, which the caller must run at once. */
  #newAcquisition(target: Target, options: AcquireOptions): Acquisition {
    const { waitMs = Infinity, maxHoldMs = Infinity, signal, reason } = options;
    if (typeof target.name !== "string") throw new TypeError("the name must be one string");
    this.#lifecycle.admit(target);
    signal?.throwIfAborted();
    return new Acquisition(this.#context, { ...target, reason, identity: this.#identity }, waitMs, maxHoldMs);
  }
}
