// Locks, semaphores, elections and jobs that run once.

import { hostname } from "node:os";
import { checkOptions, checkResult, type Kinds } from "./arguments.js";
import { BusyError, ClosedError, LostError, RefusedError, UnavailableError } from "./errors.js";
import { type Granted, type Hold, Session } from "./session.js";
import { type Access, Code, isRefusal, now, Transport } from "./transport.js";

export interface ClientOptions extends Access {
  /** After how long the holds of a dead or frozen program end; by default 10. */
  ttlSeconds?: number;
  /** How long a call tries the members before it rejects with an `UnavailableError`; by default 10,000. */
  timeoutMs?: number;
  /** What lists of holders show, by default the host and the process ID. */
  identity?: string;
}

export interface AcquireOptions {
  /** After how long the call rejects with a `BusyError`. By default it waits for ever. */
  waitMs?: number;
  /** Ends the wait, or aborts the signal of the hold. */
  signal?: AbortSignal;
  /** Is shown in lists of holders. */
  reason?: string;
}

export interface LockOptions extends AcquireOptions {
  /** Allows other shared holders at the same time. */
  shared?: boolean;
}

export interface SemaphoreOptions extends AcquireOptions {
  /** Applies only if the semaphore has no limit yet. */
  limit?: number;
  /** How many slots to hold; by default 1. */
  weight?: number;
}

/** Runs while something is held. The hold is released when its promise settles. */
export type Work<T> = (hold: Hold) => T | Promise<T>;

type Arguments<Options, T> = [work: Work<T>] | [options: Options, work: Work<T>];

const clientKinds = {
  endpoints: "String Array",
  credentials: "String",
  user: "String",
  password: "String",
  tls: "Object",
  ttlSeconds: "Number",
  timeoutMs: "Number",
  identity: "String",
};
const pem = "String Uint8Array";

/** Returns the checked options and work of a call. `kinds` has the options besides those of `AcquireOptions`. */
function split<Options, T>(args: Arguments<Options, T>, kinds: Kinds = {}): [Partial<Options>, Work<T>] {
  const [options = {}, work] = args.length === 1 ? [{}, args[0]] : args;
  if (typeof work !== "function" || args.length > 2) {
    throw new TypeError("the last argument must be the function that does the work");
  }
  checkOptions(options, { waitMs: "Number", signal: "AbortSignal", reason: "String", ...kinds });
  return [options as Partial<Options>, work];
}

/** A client of one cluster. It connects on first use. */
export class Client {
  readonly #transport: Transport;
  readonly #ttlSeconds: number;
  readonly #timeoutMs: number;
  readonly #identity: string;
  readonly #active = new Map<AbortController, Promise<unknown>>(); // the acquisitions
  #closed: ClosedError | undefined;

  constructor(options: ClientOptions = {}) {
    checkOptions(options, clientKinds);
    checkOptions(options.tls ?? {}, { ca: pem, cert: pem, key: pem });
    const { ttlSeconds = 10, timeoutMs = 10_000, identity = `${hostname()}/${process.pid}`, ...access } = options;
    if (!Number.isInteger(ttlSeconds) || ttlSeconds < 1 || ttlSeconds > 86_400) {
      throw new RangeError(`ttlSeconds is ${ttlSeconds}; give whole seconds from 1 to 86400`);
    }
    if (!(timeoutMs > 0)) throw new RangeError(`timeoutMs is ${timeoutMs}; give a number above 0`);
    this.#transport = new Transport(access, Math.min((ttlSeconds * 1000) / 8, timeoutMs / 4, 2000));
    this.#ttlSeconds = ttlSeconds;
    this.#timeoutMs = timeoutMs;
    this.#identity = identity;
  }

  /**
   * Runs work under a lock, and returns its result. If the lock has not lasted to the end of the work, it rejects with a
   * `LostError`, unless the work throws an error of its own. The lock is not reentrant.
   */
  async lock<T>(name: string, ...args: Arguments<LockOptions, T>): Promise<T> {
    const [{ shared, ...options }, work] = split(args, { shared: "Boolean" });
    return this.#run(name, { [shared ? "shared_lock" : "lock"]: name }, options, (hold) => work(hold));
  }

  /** Runs work with slots of a semaphore, like `lock`. */
  async semaphore<T>(name: string, ...args: Arguments<SemaphoreOptions, T>): Promise<T> {
    const [{ limit, weight, ...options }, work] = split(args, { limit: "Number", weight: "Number" });
    return this.#run(name, { semaphore: name, limit, weight }, options, (hold) => work(hold));
  }

  /** Runs work as the leader of an election, like `lock`. Others read `value`, such as an address, with `leader`. */
  async lead<T>(name: string, value: string, ...args: Arguments<AcquireOptions, T>): Promise<T> {
    const [options, work] = split(args);
    return this.#run(name, { election: name, value }, options, (hold) => work(hold));
  }

  /** Returns the value of an election's leader, or undefined if nobody leads. */
  async leader(name: string): Promise<string | undefined> {
    try {
      return (await this.#call<{ leader: { value?: string } }>("elections/getleader", { name })).leader.value ?? "";
    } catch (error) {
      if (isRefusal(error, Code.notFound)) return undefined;
      throw error;
    }
  }

  /**
   * Runs a job under a lock, unless it has run for the scheduled time or a later one. Returns whether it ran here. A job
   * that throws has run. The next caller runs it again if its signal aborts before it has ended, even if it
   * returns, or if the lock is lost before the run is recorded.
   */
  async runOnce(name: string, scheduled: Date, ...args: Arguments<AcquireOptions, unknown>): Promise<boolean> {
    const [options, job] = split(args);
    const time = scheduled.toISOString();
    return this.#run(name, { lock: name }, options, async (hold, session) => {
      const run = { token: hold.token, name, scheduled: time };
      if (!(await session.call<{ due?: boolean }>("sessions/beginrun", run)).due) return false;
      hold.signal.throwIfAborted();
      const finish = async () => {
        hold.signal.throwIfAborted();
        await session.insist("sessions/finishrun", run);
      };
      let result: unknown;
      try {
        result = await job(hold);
      } catch (error) {
        await finish().catch(() => {}); // the job's error matters more
        throw error;
      }
      checkResult(result);
      await finish();
      return true;
    });
  }

  /** Asks the cluster whether a token holds the lock, semaphore or election of this name now. */
  async verify(token: string, name: string): Promise<boolean> {
    try {
      return (await this.#call<{ standing?: string }>("holds/verify", { token, name })).standing === "STANDING_CURRENT";
    } catch (error) {
      if (error instanceof RefusedError && /no token of that|malformed token/.test(error.message)) return false;
      throw error;
    }
  }

  /**
   * Ends all waits and aborts the signals of all holds, with a `ClosedError`. Each hold is kept until its work has ended.
   * Resolves when all are released, or after `timeoutMs`.
   */
  async close(): Promise<void> {
    this.#closed ??= new ClosedError("the client is closed");
    for (const acquisition of this.#active.keys()) acquisition.abort(this.#closed);
    await new Promise((resolve) => {
      const timer = setTimeout(resolve, Math.min(this.#timeoutMs, 2 ** 31 - 1));
      void Promise.allSettled(this.#active.values()).then(() => resolve(clearTimeout(timer)));
    });
    this.#transport.close();
  }

  async #call<T>(method: string, request: object): Promise<T> {
    if (this.#closed) throw this.#closed;
    return (await this.#transport.begin<T>(method, request, { timeoutMs: this.#timeoutMs })).answer;
  }

  /** Runs one acquisition, which `close` and the caller's signal can interrupt. */
  async #run<T>(name: string, what: object, options: AcquireOptions, work: SessionWork<T>): Promise<T> {
    const { waitMs = Infinity, signal, reason } = options;
    if (!(waitMs >= 0)) throw new RangeError(`waitMs is ${waitMs}; give a number from 0`);
    if (this.#closed) throw this.#closed;
    signal?.throwIfAborted();
    const request = { ...what, reason, identity: this.#identity, attempt: "1", keep_place: waitMs > 0 };
    const acquisition = new AbortController();
    const forward = () => acquisition.abort(signal?.reason);
    signal?.addEventListener("abort", forward);
    const result = this.#hold(name, request, now() + waitMs, acquisition.signal, work);
    this.#active.set(acquisition, result);
    try {
      return await result;
    } finally {
      this.#active.delete(acquisition);
      signal?.removeEventListener("abort", forward);
    }
  }

  async #hold<T>(name: string, request: Request, end: number, signal: AbortSignal, work: SessionWork<T>): Promise<T> {
    do {
      const session = await Session.open(this.#transport, name, this.#ttlSeconds, this.#timeoutMs, signal);
      const interrupt = () => session.interrupt(signal.reason);
      signal.addEventListener("abort", interrupt);
      try {
        signal.throwIfAborted();
        const hold = await this.#acquire(session, request, end);
        if (!hold) continue;
        const result = checkResult(await work(hold, session));
        await session.confirm();
        return result;
      } catch (error) {
        // Node's own functions wrap the reason of a signal.
        throw error instanceof Error && error.name === "AbortError" && session.signal.aborted
          ? session.signal.reason
          : error;
      } finally {
        signal.removeEventListener("abort", interrupt);
        await session.close();
      }
    } while (now() < end);
    throw new UnavailableError(`the session ended during the wait for ${name}`);
  }

  /** Waits for a grant until `end`. Returns undefined if the session ends first, as in an outage or a pause. */
  async #acquire(session: Session, request: Request, end: number): Promise<Hold | undefined> {
    try {
      do {
        // A member that freezes delays the grant by this.
        const takesMs = Math.ceil(Math.max(0, Math.min(end - now(), this.#ttlSeconds * 500, 5000)));
        const call = { ...request, session: session.id, wait_ms: takesMs };
        const { granted } = await session.call<{ granted?: Granted }>("sessions/acquire", call, takesMs);
        session.signal.throwIfAborted(); // the answer may be old
        if (granted) return session.hold(granted);
      } while (now() < end);
    } catch (error) {
      if (error === session.loss()) return undefined;
      if (!isRefusal(error, Code.alreadyExists)) throw error;
      if (request.keep_place) throw new LostError(`lost the place in the queue of ${session.name}: it was broken`);
    }
    throw new BusyError(`${session.name} is held by others`);
  }
}

type SessionWork<T> = (hold: Hold, session: Session) => T | Promise<T>;

/** The part of sessions/acquire that is the same for each call. */
type Request = { keep_place: boolean };
