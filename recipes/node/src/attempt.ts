// An attempt of coord.v1: one place in the cluster's queue, and then one hold.

import { setTimeout as sleep } from "node:timers/promises";
import { isWrongPassword } from "./answers.js";
import { ClosedError, Code, isRefusal, LostError, messageOf } from "./errors.js";
import { checkHeld, type GrantedHold, type Hold } from "./hold.js";
import { MaxHold } from "./maxhold.js";
import { passwordRetryMs } from "./password.js";
import type { Participant, Session } from "./session.js";
import { abortable, onAbort, updateOnRead } from "./signals.js";
import { now, onDeadline } from "./time.js";
import type { CallOptions, Transport } from "./transport.js";

/** Without a second poll, a member that freezes delays a grant by the length of a poll. */
const maxPollMs = 5000;
/** The length of a poll while other attempts wait for their turn to poll. They keep their places meanwhile. */
const crowdedPollMs = 1000;
/** Shorter waits cost no second poll. */
const secondPollDelayMs = 500;
const minSecondPollIntervalMs = 250;
/** The rest of the limit is left to the first polls. */
const maxSecondPollLoad = 0.5;
const minReleaseTimeoutMs = 1000;

/** What to acquire. But for `kind` and `name`, these are fields of sessions/acquire. */
export interface Target {
  kind: "lock" | "shared_lock" | "semaphore" | "election";
  name: string;
  limit?: number | undefined;
  weight?: number | undefined;
  value?: string;
  /** Is never false: earlier members refuse a field that they do not know. */
  no_etcd_key?: true | undefined;
  reason?: string | undefined;
  identity?: string;
}

export interface Outcome {
  /** Is undefined while the attempt waits. */
  hold: Hold | undefined;
  warnings: readonly string[];
}

interface Acquired {
  granted?: { token: string; sort_key: string; create_revision?: string; slot_tokens?: string[] };
  warnings?: string[];
  release_reports?: boolean;
}

interface Released {
  released?: boolean;
  held_revision?: string;
}

export class Attempt implements Participant {
  held: Participant["held"];
  isGone = false;
  isReleasing = false;
  isGoneForGood = false;
  /** Whether its first call was refused, and the idle session may be the cause. */
  needsNewSession = false;
  readonly #followsIdleTime: boolean;
  readonly #id: string;
  readonly #stop = new AbortController(); // of the work; the hold may last until the work has stopped
  readonly #end = new AbortController(); // of the hold
  readonly #asked = new AbortController();
  readonly #ignoreAbort: () => void;
  #progress: "unsent" | "sent" | "entered" | "released" = "unsent"; // of its request for a place
  #releaseReports = false; // whether the answer to the release will say if the hold has lasted
  #revision: string | undefined; // of the grant
  #polledTurn = 0; // selects the member of the last `poll`
  #maxHold: MaxHold | undefined;

  constructor(
    private readonly transport: Transport,
    private readonly session: Session,
    private readonly target: Target,
    interrupt: AbortSignal,
  ) {
    this.#followsIdleTime = session.isIdle && session.id !== "";
    this.#id = session.join(this);
    this.#ignoreAbort = onAbort(interrupt, (reason) => this.#stop.abort(reason));
    updateOnRead(this.signal, () => this.#readClock());
  }

  get signal(): AbortSignal {
    return this.#stop.signal;
  }

  /** Aborts with a `LostError` when the hold is lost, or with a `ClosedError` when its release begins. */
  get ended(): AbortSignal {
    return this.#end.signal;
  }

  /** Whether it is neither lost nor released, even if its work was told to stop. */
  get isValid(): boolean {
    this.#readClock();
    return !this.ended.aborted;
  }

  lose(why: string): void {
    this.isGone = true;
    this.#finish(this.#loss(why));
  }

  /** Loses the hold after a time, unless `endWork` comes first. Calls `evict` if the work outlasts the grace period too. */
  limitHold(maxHoldMs: number, evict: () => void): void {
    if (maxHoldMs === Infinity) return;
    const expire = () => this.#finish(this.#loss(`it was held for longer than maxHoldMs (${maxHoldMs} ms)`));
    this.#maxHold = new MaxHold(maxHoldMs, this.session.graceMs, { expire, evict });
  }

  /** Notes that the caller's code has ended. What follows does not count towards `maxHoldMs`. */
  endWork(): void {
    this.#maxHold?.stop();
  }

  askToRelease(reason: string | undefined): void {
    this.#asked.abort(reason);
  }

  /** Waits until the session is open. */
  open(): Promise<void> {
    return abortable(this.session.opened, this.signal);
  }

  /** Asks for the grant without waiting for it. Without `keepPlace`, the cluster grants or refuses. */
  ask(keepPlace: boolean): Promise<Outcome> {
    const options = { timeoutMs: this.session.options.timeoutMs, signal: this.signal };
    return this.transport.limiters.acquire.run(options, (timeoutMs) => this.#acquire(keepPlace, 0, timeoutMs));
  }

  /** Waits for the grant for a while, but not beyond a deadline. */
  async poll(deadline: number): Promise<Outcome> {
    const { ttlSeconds, timeoutMs } = this.session.options;
    const limiter = this.transport.limiters.poll;
    const turn = new AbortController();
    const ignoreAbort = onAbort(this.signal, (reason) => turn.abort(reason));
    const cancelDeadline = onDeadline(deadline, () => turn.abort());
    try {
      return await limiter.run({ timeoutMs, signal: turn.signal }, (leftMs) => {
        const waitMs = Math.min(deadline - now(), ttlSeconds * 500, limiter.hasWaiters ? crowdedPollMs : maxPollMs);
        this.#polledTurn = this.transport.turn;
        return this.#acquire(true, Math.ceil(Math.max(waitMs, 0)), leftMs);
      });
    } catch (error) {
      if (error !== turn.signal.reason) throw error;
      return await this.ask(true); // it may have been granted since its last turn
    } finally {
      ignoreAbort();
      cancelDeadline();
    }
  }

  /**
   * Polls another member than `poll` does, because one that has gone silent looks just like a long wait. It ends only
   * with the grant or the signal: `poll` reports everything else.
   */
  async pollSecondMember(signal: AbortSignal): Promise<Outcome> {
    await sleep(secondPollDelayMs, undefined, { signal });
    let failures = 0;
    let intervalMs = minSecondPollIntervalMs;
    for (;;) {
      const began = now();
      const answer = await this.#pollAside(failures, signal).catch(() => undefined);
      signal.throwIfAborted();
      if (answer?.granted) return this.#outcomeOf(answer);

      if (!answer) failures++;
      intervalMs = answer ? minSecondPollIntervalMs : Math.min(2 * intervalMs, maxPollMs);
      await sleep(Math.max(began + intervalMs - now(), 0), undefined, { signal });
    }
  }

  /** Makes a call that needs the hold. It ends when the work must stop. */
  call<T>(method: string, request: object): Promise<T> {
    return this.#callAsHolder(method, request, { timeoutMs: this.session.options.timeoutMs, signal: this.signal });
  }

  /** Is `call` for the end of the work: it tries for as long as the hold is valid. */
  insist(method: string, request: object): Promise<unknown> {
    const timeoutMs = Math.max(this.session.options.timeoutMs, this.session.validForMs());
    return this.#callAsHolder(method, request, { timeoutMs, signal: this.#end.signal });
  }

  /** Throws if the hold has not lasted until now. If the members allow it, the same call releases the hold. */
  async confirm(): Promise<void> {
    if (this.isValid) {
      const why = await (this.#releaseReports ? this.#releaseAndCheck() : this.session.check(this));
      if (why === undefined) return;
      this.lose(why);
    }
    throw this.#end.signal.reason;
  }

  /** Gives up the hold or the place, and returns whether that is confirmed. If not, it goes on in the background. */
  async release(): Promise<boolean> {
    const validMs = Math.min(this.session.options.timeoutMs, this.session.validForMs());
    const hurry = this.isGone || (!this.held && (this.transport.outage || this.transport.silence()));
    this.#ignoreAbort();
    this.#finish(new ClosedError(`${this.target.name} was released`));

    this.transport.leaderSearch.noteAttempt();

    const timeoutMs = Math.max(minReleaseTimeoutMs, hurry ? 0 : validMs);
    const hasLeft = await this.session.leave(this, timeoutMs, (ms) => this.#release(ms));
    return hasLeft || this.#progress === "released";
  }

  /** Releases the hold, and returns why it was lost before, if the cluster says so. `release` must follow. */
  async #releaseAndCheck(): Promise<string | undefined> {
    this.isReleasing = true;
    this.#stop.abort(new ClosedError(`${this.target.name} was released`));

    const { session } = this;
    const options = { timeoutMs: Math.min(session.options.timeoutMs, session.validForMs()), signal: session.ended };
    let answer: Released;
    try {
      ({ answer } = await this.transport.limited<Released>("finish", "sessions/release", this.#reference(), options));
    } catch (error) {
      return session.lossBy(error);
    }
    this.#progress = "released";

    // Without a record, a repeated release looks like a loss. That is the safe side.
    if (answer.held_revision === undefined) return answer.released ? undefined : "it was broken";
    this.isGoneForGood = answer.held_revision === this.#revision;
    return this.isGoneForGood ? undefined : "it was broken";
  }

  async #release(timeoutMs: number): Promise<boolean> {
    if (this.#progress === "unsent" || this.#progress === "released") return true;
    if (!this.held && this.session.ended.aborted) return true; // the place ends with the lease
    try {
      await this.transport.limited("finish", "sessions/release", this.#reference(), { timeoutMs });
      return true;
    } catch (error) {
      if (isWrongPassword(error)) return false;
      // A bad or forbidden name has no place to give up.
      const badName = isRefusal(error, Code.invalidArgument) || isRefusal(error, Code.permissionDenied);
      return isRefusal(error, Code.aborted) || (badName && this.#progress !== "entered");
    }
  }

  /** Returns the fields by which requests name this attempt. */
  #reference(): object {
    return { session: this.session.id, attempt: this.#id, [this.target.kind]: this.target.name };
  }

  async #acquire(keepPlace: boolean, waitMs: number, timeoutMs: number): Promise<Outcome> {
    if (this.#progress === "unsent") this.#progress = "sent";
    const options = { timeoutMs, takesMs: waitMs, signal: this.signal };
    const answer = await this.#call<Acquired>("sessions/acquire", this.#acquireRequest(keepPlace, waitMs), options);
    if (this.#progress === "sent") this.#progress = "entered";
    return this.#outcomeOf(answer);
  }

  /** Makes one call of the second poll, if there is a member and a connection for it. */
  async #pollAside(failures: number, signal: AbortSignal): Promise<Acquired | undefined> {
    const { ttlSeconds, timeoutMs } = this.session.options;
    const limiter = this.transport.limiters.poll;
    const members = this.transport.otherMembers(this.#polledTurn);
    const url = members[failures % members.length];
    if (!url || limiter.load >= maxSecondPollLoad) return undefined;

    const waitMs = Math.min(ttlSeconds * 500, maxPollMs);
    const request = this.#acquireRequest(true, waitMs);
    const send = () => this.transport.callAside<Acquired>(url, "sessions/acquire", request, waitMs, signal);
    return (await limiter.run({ timeoutMs, signal }, send)).answer;
  }

  #acquireRequest(keepPlace: boolean, waitMs: number): object {
    const { kind: _kind, name: _name, ...details } = this.target;
    return { ...this.#reference(), ...details, keep_place: keepPlace, wait_ms: waitMs };
  }

  #outcomeOf({ granted, warnings = [], release_reports: releaseReports = false }: Acquired): Outcome {
    if (!granted) return { hold: undefined, warnings };
    const { token, sort_key: sortKey, slot_tokens: slotTokens = [] } = granted;
    this.held = { token, name: this.target.name };
    this.#revision = granted.create_revision;
    this.#releaseReports = releaseReports;

    const hold: GrantedHold = {
      token,
      sortKey,
      slotTokens,
      signal: this.signal,
      releaseAsked: this.#asked.signal,
      [checkHeld]: () => this.#checkHeld(),
    };
    return { hold, warnings };
  }

  #checkHeld(): void {
    if (!this.isValid) throw this.ended.reason;
    if (this.isReleasing) throw new ClosedError(`${this.target.name} was released`);
  }

  async #callAsHolder<T>(method: string, request: object, options: CallOptions): Promise<T> {
    const send = (timeoutMs: number) => this.#call<T>(method, request, { ...options, timeoutMs });
    for (;;) {
      try {
        return await this.transport.limiters.finish.run(options, send);
      } catch (error) {
        if (!this.transport.passwordGrace.mayPass(error)) throw error;
      }
      await sleep(passwordRetryMs);
    }
  }

  async #call<T>(method: string, request: object, options: CallOptions): Promise<T> {
    try {
      return (await this.transport.call<T>(method, request, options)).answer;
    } catch (error) {
      this.needsNewSession = this.#mayBlameSession(error);
      if (!isRefusal(error, Code.aborted) && !this.needsNewSession) throw error;
      this.session.retire(); // it may be the session that has ended
      this.lose(messageOf(error));
      throw this.#end.signal.reason;
    }
  }

  /** An idle session may have ended, and its keys may be over a limit or have lost their permission. */
  #mayBlameSession(error: unknown): boolean {
    if (!this.#followsIdleTime || this.#progress !== "sent") return false;
    return [Code.aborted, Code.permissionDenied, Code.resourceExhausted].some((code) => isRefusal(error, code));
  }

  /** Notices a loss whose timer has not run yet. */
  #readClock(): void {
    this.#maxHold?.check();
    this.session.validForMs();
  }

  #loss(why: string): LostError {
    return new LostError(`lost ${this.target.name}: ${why}`);
  }

  #finish(reason: Error): void {
    this.#end.abort(reason);
    this.#stop.abort(reason);
  }
}
