// One call for a hold: its turn in the process, its attempts in the cluster, and its work.

import { setTimeout as sleep } from "node:timers/promises";
import { checkResult } from "./arguments.js";
import { Attempt, type Outcome, type Target } from "./attempt.js";
import {
  BusyError,
  CertificateError,
  ClosedError,
  Code,
  isError,
  isRefusal,
  LostError,
  RefusedError,
  UnavailableError,
} from "./errors.js";
import { type Notify, Reporter } from "./events.js";
import type { Hold } from "./hold.js";
import { enclosingHolders, type Holder, runUnder } from "./nesting.js";
import { passwordRetryMs } from "./password.js";
import { kindOf, type Queue, type Queues, type Waiter } from "./queue.js";
import type { Session, Sessions } from "./session.js";
import { abortable, onAbort } from "./signals.js";
import { now, onDeadline } from "./time.js";
import type { Transport } from "./transport.js";
import type { Warnings } from "./warnings.js";

const silenceCheckMs = 100;
const nestingCheckMs = 1000;
/** How long the error of a work waits for the cluster to say whether the hold was broken. */
const lossCheckMs = 1000;

/** What the acquisitions of a client share. */
export interface Context {
  readonly transport: Transport;
  readonly sessions: Sessions;
  readonly queues: Queues;
  readonly warnings: Warnings;
  readonly notify: Notify | undefined;
  readonly timeoutMs: number;
  readonly waitThroughOutages: boolean;
}

export type AttemptWork<T> = (hold: Hold, attempt: Attempt) => T | Promise<T>;

export class Acquisition implements Waiter, Holder {
  readonly shared: boolean;
  /** Resolves if `maxHoldMs` has released the hold while its work runs. That work may never end. */
  readonly evicted: Promise<void>;
  /** The holders of all clients under which the call was made. Is empty after the wait, so that they can be freed. */
  enclosing: readonly Holder[] = enclosingHolders();
  // These two settle the promise of #enterQueue, so only the first call counts.
  admit = () => {};
  fail = (_error: unknown) => {};
  readonly #interrupt = new AbortController();
  readonly #queue: Queue;
  readonly #reporter: Reporter;
  readonly #deadline: number;
  readonly #silenceDeadline: number; // from when a silent cluster ends the wait
  readonly #waitsThroughOutages: boolean;
  #state: "waiting" | "overdue" | "done" = "waiting"; // of the wait
  #outage: UnavailableError | undefined; // the last one that it has waited in
  #working: Attempt | undefined; // the attempt whose hold the work has
  #eviction: Promise<void> | undefined; // the release by `maxHoldMs`
  #noteEvicted = () => {};
  #cancelDeadline = () => {};
  #silenceCheck: NodeJS.Timeout | undefined;
  #nestingCheck: NodeJS.Timeout | undefined;

  constructor(
    private readonly context: Context,
    readonly target: Target,
    private readonly waitMs: number,
    private readonly maxHoldMs: number,
  ) {
    this.shared = target.kind === "shared_lock";
    this.#queue = context.queues.of(target);
    this.#reporter = new Reporter({ kind: kindOf(target), name: target.name }, context.notify, context.warnings);
    this.evicted = new Promise((resolve) => {
      this.#noteEvicted = resolve;
    });
    this.#deadline = now() + waitMs;
    // A short wait must still get a free lock while the members elect a leader. A single try has the whole timeout.
    this.#silenceDeadline = waitMs > 0 ? now() + Math.max(waitMs, context.timeoutMs / 2) : Infinity;
    this.#waitsThroughOutages = context.waitThroughOutages && waitMs > 0;
  }

  get key(): string {
    return this.#queue.key;
  }

  get isHolding(): boolean {
    return this.#working !== undefined;
  }

  get hasValidHold(): boolean {
    return this.#working?.isValid ?? false;
  }

  /** Waits for the hold, runs the work, and releases the hold. */
  async run<T>(work: AttemptWork<T>): Promise<T> {
    const { transport, sessions } = this.context;
    try {
      this.#warnIfNested();
      await this.#enterQueue();
      let needsNewSession = false; // even a single try gets that
      do {
        this.#interrupt.signal.throwIfAborted();
        const session: Session = needsNewSession ? sessions.open() : sessions.pick();
        const attempt = new Attempt(transport, session, this.target, this.#interrupt.signal);
        try {
          const hold = await this.#acquire(attempt);
          // The grant may be old. Nothing else runs between this check and the work.
          if (hold && !hold.signal.aborted) return await this.#work(work, hold, attempt);
          this.#interrupt.signal.throwIfAborted();
        } finally {
          await (this.#eviction ?? this.#release(attempt));
        }
        needsNewSession = attempt.needsNewSession;
      } while (needsNewSession || now() < this.#deadline);
      throw transport.outage ?? new UnavailableError(`the session ended during the wait for ${this.target.name}`);
    } catch (error) {
      this.#reportFailure(error);
      throw error;
    } finally {
      this.#leaveQueue();
    }
  }

  /** Ends the wait, or tells the work to stop. */
  abort(reason: unknown): void {
    this.fail(reason);
    this.#interrupt.abort(reason);
  }

  noteWait(): void {
    if (this.waitMs > 0) this.#reporter.waiting();
  }

  /** Hears that a call of the client has failed at every member. */
  noteOutage(error: UnavailableError): void {
    if (!this.#waitsThroughOutages || this.#state === "done") return;
    this.#outage = this.context.transport.outage ?? error;
    if (this.#state === "overdue" || error instanceof CertificateError) this.abort(error);
    else this.context.warnings.showOutage(this.#outage);
  }

  /** Resolves when this acquisition may ask the cluster. */
  #enterQueue(): Promise<void> {
    return new Promise((resolve, reject) => {
      this.admit = resolve;
      this.fail = reject;
      this.#cancelDeadline = onDeadline(this.#deadline, () => this.#expire());
      this.#queue.add(this);
      if (this.waitMs === 0) this.admit();
    });
  }

  #leaveQueue(): void {
    this.#state = "done";
    this.enclosing = [];
    this.#cancelDeadline();
    clearInterval(this.#silenceCheck);
    clearInterval(this.#nestingCheck);
    this.#queue.remove(this);
  }

  /** Handles the deadline. A waiter that cannot know the cluster's answer asks once, even out of turn. */
  #expire(): void {
    const { outage } = this.context.transport;
    this.#state = "overdue";
    this.#silenceCheck = setInterval(() => this.#abortIfSilent(), silenceCheckMs);
    if (outage && outage === this.#outage) this.abort(outage);
    else if (this.#queue.busy && !outage) this.fail(this.#busy());
    else this.admit();
  }

  #abortIfSilent(): void {
    if (now() < this.#silenceDeadline) return;
    const silence = this.context.transport.silence();
    if (silence) this.abort(silence);
  }

  /** Warns if the wait is for a hold of the calling code. That is no error: the holder may never await this call. */
  #warnIfNested(): void {
    const holders = this.enclosing.filter(({ key }) => key === this.key);
    if (holders.length === 0) return;
    this.#nestingCheck = setInterval(() => {
      if (!this.#queue.busy) return;
      clearInterval(this.#nestingCheck);
      if (holders.some(({ isHolding }) => isHolding)) this.context.warnings.showWaitForOwnHolder(this.target.name);
    }, nestingCheckMs);
  }

  /** Returns the hold, or undefined if another attempt may get it, as after an outage or a pause. */
  async #acquire(attempt: Attempt): Promise<Hold | undefined> {
    const keepPlace = now() < this.#deadline;
    let opened = false;
    try {
      await attempt.open();
      opened = true;
      // The first request does not wait, so that its warnings show at once.
      const hold = (await this.#request(() => attempt.ask(keepPlace))) ?? (await this.#awaitGrant(attempt));
      if (hold) return hold;
    } catch (error) {
      this.#interrupt.signal.throwIfAborted();
      if (error instanceof LostError || this.#outlasts(error)) return undefined;
      if (await this.#pauseForPassword(error)) return undefined;
      if (this.#affectsAll(error, opened)) this.#queue.fail(error);
      if (!isRefusal(error, Code.alreadyExists)) throw error;
      if (keepPlace) throw new LostError(`lost the place in the queue of ${this.target.name}: it was broken`);
    }
    throw this.#busy();
  }

  /** Polls two members until the deadline, and returns the first grant. A poll that is left over ends with the attempt. */
  async #awaitGrant(attempt: Attempt): Promise<Hold | undefined> {
    const done = new AbortController();
    try {
      return await Promise.race([this.#poll(attempt), this.#request(() => attempt.pollSecondMember(done.signal))]);
    } finally {
      done.abort();
    }
  }

  async #poll(attempt: Attempt): Promise<Hold | undefined> {
    let hold: Hold | undefined;
    while (!hold && now() < this.#deadline) hold = await this.#request(() => attempt.poll(this.#deadline));
    return hold;
  }

  /** Makes a request for the grant. If the wait outlasts an outage, the request is repeated, which keeps the place. */
  async #request(send: () => Promise<Outcome>): Promise<Hold | undefined> {
    for (;;) {
      try {
        const { hold, warnings } = await send();
        for (const text of warnings) this.context.warnings.show(text);
        this.#noteAnswer(hold);
        return hold;
      } catch (error) {
        if (this.#interrupt.signal.aborted) throw error;
        if (!this.#outlasts(error) && !(await this.#pauseForPassword(error))) throw error;
      }
    }
  }

  /** Tells the queue what an answer of the cluster means for the other waiters. */
  #noteAnswer(hold: Hold | undefined): void {
    const isExclusive = this.target.kind === "lock" || this.target.kind === "election";
    if (!hold) this.#queue.markBusy();
    else if (isExclusive) this.#queue.markBusy(this);
    else this.#queue.clearBusy();
  }

  /** Reports whether the wait goes on after an error. */
  #outlasts(error: unknown): boolean {
    return this.#waitsThroughOutages && error instanceof UnavailableError && now() < this.#deadline;
  }

  /** Pauses if a new password may end the error, and then reports whether the wait has time left. */
  async #pauseForPassword(error: unknown): Promise<boolean> {
    if (!this.context.transport.passwordGrace.mayPass(error)) return false;
    this.#queue.clearBusy(); // the cluster's last answer is getting old
    const leftMs = this.#deadline - now();
    if (leftMs > 0) await sleep(Math.min(passwordRetryMs, leftMs));
    return now() < this.#deadline;
  }

  /** Reports whether an error, before or after the session has opened, would end the other waits of the queue too. */
  #affectsAll(error: unknown, opened: boolean): boolean {
    if (error instanceof UnavailableError) return !this.context.waitThroughOutages;
    if (this.context.transport.passwordGrace.mayPass(error)) return false;
    return error instanceof RefusedError && (!opened || error.code === Code.permissionDenied);
  }

  async #work<T>(work: AttemptWork<T>, hold: Hold, attempt: Attempt): Promise<T> {
    this.#leaveQueue();
    this.#working = attempt;
    this.#reporter.holding();
    onAbort(attempt.ended, (reason) => this.#reporter.holdEnded(reason));
    attempt.limitHold(this.maxHoldMs, () => this.#evict(attempt));

    try {
      const result = checkResult(await runUnder(this, () => work(hold, attempt)));
      attempt.endWork();
      await this.#awaitCleanup(attempt.confirm());
      return result;
    } catch (error) {
      attempt.endWork();
      // Node's own functions wrap the reason of a signal.
      if (hold.signal.aborted) throw isError(error) && error.name === "AbortError" ? hold.signal.reason : error;

      // A loss may be why the work has failed, as when a fence refuses it. It is reported, but the work's error wins.
      await abortable(attempt.confirm(), AbortSignal.timeout(lossCheckMs)).catch(() => {});
      throw error;
    } finally {
      this.#working = undefined;
    }
  }

  /** Releases the hold although its work still runs. */
  #evict(attempt: Attempt): void {
    this.#working = undefined;
    this.#eviction = this.#release(attempt).then(this.#noteEvicted);
  }

  async #release(attempt: Attempt): Promise<void> {
    const confirmed = await this.#awaitCleanup(attempt.release());
    if (attempt.held && !confirmed) this.context.warnings.showUnconfirmedRelease(this.target.name);
  }

  /**
   * Awaits a call that follows the wait or the work. If the caller's time is up and the cluster is silent, it returns
   * undefined, and the call goes on in the background. `Client.close` has a limit of its own.
   */
  #awaitCleanup<T>(call: Promise<T>): Promise<T | undefined> {
    const { signal } = this.#interrupt;
    return new Promise((resolve, reject) => {
      const check = setInterval(() => {
        const timeIsUp = signal.aborted && !(signal.reason instanceof ClosedError);
        if (timeIsUp && this.context.transport.silence()) resolve(undefined);
      }, silenceCheckMs);
      void call.then(resolve, reject).finally(() => clearInterval(check));
    });
  }

  #reportFailure(error: unknown): void {
    if (error instanceof UnavailableError) this.#reporter.failed("unavailable", error);
    else if (error === this.#interrupt.signal.reason) this.#reporter.cancelled();
    else if (error instanceof BusyError) this.#reporter.failed(this.waitMs === 0 ? "busy" : "timeout", error);
    else this.#reporter.failed("failed", error);
  }

  #busy(): BusyError {
    return new BusyError(`${this.target.name} is held by others`);
  }
}
