// Sessions of coord.v1. A session ends with the last of its attempts, and with it whatever failed calls have left.
//
// But a session that is not shared becomes idle if the cluster has recorded the release of each attempt. It holds
// nothing, and no late call can change that. It is never renewed: it ends when its renewal is due.
//
// Until then it serves the next attempt, whatever its name. Each released attempt leaves a key on the lease, so a session
// takes a limited number of attempts, and the cluster renews it only while the user may write all of their names.

import { setTimeout as sleep } from "node:timers/promises";
import type { Connections, Reply } from "./connections.js";
import { Code, isRefusal, messageOf, UnavailableError } from "./errors.js";
import { abortable } from "./signals.js";
import { now, onDeadline } from "./time.js";
import type { Transport } from "./transport.js";

/** The rest of the TTL must cover two blocks of the event loop: one before the request, and one before its answer. */
const renewalsPerTTL = 4;
const maxGraceMs = 1000;
const renewalRetryMs = 200;
const releaseRetryMs = 1000;
/** How much longer a member may take to answer a renewal, for each further hold that it checks. */
const checkMs = 50;
/** So many sessions have one attempt each. Further ones are shared, or their renewals would overload the event loop. */
const maxUnsharedSessions = 16;
const attemptsPerSharedSession = 32;
/** An attempt leaves a key until its session ends. */
const maxAttemptsEver = 64;
/** How long the end of a client waits for its idle sessions to close. They hold nothing, and expire otherwise. */
const maxIdleCloseMs = 1000;

/** What a session knows of an attempt. */
export interface Participant {
  /** What it holds, once it is granted. */
  readonly held: { token: string; name: string } | undefined;
  /** Whether the cluster has ended it, or may have. Renewals are of no use to it then. */
  readonly isGone: boolean;
  /** Whether only the answer to its release can still tell that it was lost. */
  readonly isReleasing: boolean;
  /** Whether the cluster has recorded its release. */
  readonly isGoneForGood: boolean;
  lose(why: string): void;
  askToRelease(reason: string | undefined): void;
}

interface Opened {
  session: string;
  valid_for_ms: number;
}

interface Renewed {
  valid_for_ms: number;
  lost?: string[];
  release_asked?: { token: string; reason?: string }[];
}

export interface SessionOptions {
  ttlSeconds: number;
  timeoutMs: number;
}

/** The sessions of a client. */
export class Sessions {
  readonly #live = new Set<Session>();

  constructor(
    private readonly transport: Transport,
    private readonly options: SessionOptions,
  ) {}

  /** Returns the session for a new attempt, which must join it at once. */
  pick(): Session {
    for (const session of this.#live) if (session.hasRoom()) return session;
    return this.open();
  }

  /** Is `pick` with a new session. */
  open(): Session {
    const capacity = this.#live.size < maxUnsharedSessions ? 1 : attemptsPerSharedSession;
    const session = new Session(this.transport, this.options, capacity);
    this.#live.add(session);
    session.ended.addEventListener("abort", () => this.#live.delete(session));
    return session;
  }

  /** Closes the idle sessions. The others end with their last attempt. */
  async close(): Promise<void> {
    for (const session of this.#live) session.retire();
    await Promise.all([...this.#live].map((session) => session.closeIfIdle()));
  }
}

/** Renews a lease, and knows by the local clock how long the lease certainly lasts. */
export class Session {
  /** Is empty until `opened` resolves. */
  id = "";
  readonly opened: Promise<void>;
  readonly #end = new AbortController();
  readonly #participants = new Set<Participant>();
  readonly #connections: Connections; // reserved, so that a renewal needs no handshake
  #hasConnections = true;
  #joined = 0;
  #retired = false; // it takes no further attempts
  #mayIdle: boolean;
  #deadline = Infinity;
  #renewalDue = Infinity;
  #renewalTimer: NodeJS.Timeout | undefined;
  #failure = ""; // of the last renewal
  #refusal: string | undefined; // of a renewal, if the cluster has ended the session
  #cancelExpiry = () => {};

  constructor(
    private readonly transport: Transport,
    readonly options: SessionOptions,
    private readonly capacity: number,
  ) {
    this.#mayIdle = capacity === 1;
    this.#connections = transport.reserve();
    this.opened = this.#open();
  }

  get ended(): AbortSignal {
    return this.#end.signal;
  }

  /** How long work has to stop, from when it is told of a loss until another holder may begin. */
  get graceMs(): number {
    return Math.min((this.options.ttlSeconds * 1000) / 10, maxGraceMs);
  }

  get isIdle(): boolean {
    return this.#participants.size === 0 && !this.ended.aborted;
  }

  hasRoom(): boolean {
    if (this.isIdle && now() >= this.#renewalDue) return false; // its timer is late, as after a pause
    return this.#participants.size < this.capacity && !this.#retired && !this.#failure && this.validForMs() > 0;
  }

  /** Returns how long the session certainly lasts. One that was invalid for a moment ends, and stays at 0. */
  validForMs(): number {
    const leftMs = this.#deadline - now();
    if (leftMs <= 0) this.#finish(`it was not renewed in time${this.#failure}`);
    return this.ended.aborted ? 0 : leftMs;
  }

  /** Adds an attempt, and returns its ID. */
  join(participant: Participant): string {
    this.#participants.add(participant);
    this.#renewalTimer?.ref();
    if (++this.#joined >= maxAttemptsEver) this.retire();
    return String(this.#joined);
  }

  retire(): void {
    this.#retired = true;
  }

  /** Asks the cluster whether a hold was broken since the last renewal. Returns why it is lost, if it is. */
  async check({ held }: Participant): Promise<string | undefined> {
    const options = { timeoutMs: Math.min(this.options.timeoutMs, this.validForMs()), signal: this.ended };
    try {
      const request = { session: this.id, holds: [held] };
      const reply = await this.transport.limited<Renewed>("finish", "sessions/renew", request, options);
      this.#extend(reply);
      return reply.answer.lost?.length ? "it was broken" : undefined;
    } catch (error) {
      return this.lossBy(error);
    }
  }

  /** Returns why a hold is lost whose last call has failed, if the cluster has ended the session. */
  lossBy(error: unknown): string | undefined {
    return isRefusal(error, Code.aborted) ? messageOf(error) : this.#refusal;
  }

  /**
   * Removes an attempt. The last one closes the session, unless that becomes idle; any other calls `release`. What the
   * cluster does not confirm is repeated in the background: renewals would keep the lock, and after an outage each
   * lease gets its TTL again. Returns whether the cluster has confirmed the end of the attempt.
   */
  async leave(participant: Participant, timeoutMs: number, release: Release): Promise<boolean> {
    this.#participants.delete(participant);
    if (!participant.isGoneForGood) this.#mayIdle = false;
    const isLast = this.#participants.size === 0;
    if (isLast && this.#mayIdle && this.hasRoom()) {
      this.#renewalTimer?.unref();
      return true;
    }

    if (isLast) this.#shut();
    const end = async (ms: number): Promise<Ending> => {
      if (isLast) return this.#close(ms);
      return this.#participants.size === 0 || (await release(ms)) ? "confirmed" : "pending";
    };
    if (!this.id) return true;

    const ending = await end(timeoutMs);
    if (ending === "pending") {
      this.retire();
      void this.#repeat(end);
    }
    return ending === "confirmed";
  }

  /** Ends an idle session with one try. */
  async closeIfIdle(): Promise<void> {
    if (!this.isIdle) return;
    this.#shut();
    await this.#close(Math.min(this.options.timeoutMs, maxIdleCloseMs));
  }

  #shut(): void {
    this.#finish("its session was closed");
    this.#unreserve();
  }

  #unreserve(): void {
    if (this.#hasConnections) this.transport.unreserve(this.#connections);
    this.#hasConnections = false;
  }

  async #repeat(end: (timeoutMs: number) => Promise<Ending>): Promise<void> {
    do {
      await sleep(releaseRetryMs, undefined, { ref: false }); // the process may exit here
    } while (!(this.transport.closed && this.ended.aborted) && (await end(this.options.timeoutMs)) === "pending");
  }

  async #close(timeoutMs: number): Promise<Ending> {
    try {
      await this.transport.limited("finish", "sessions/close", { session: this.id }, { timeoutMs });
      return "confirmed";
    } catch (error) {
      const mayPass = error instanceof UnavailableError || this.transport.passwordGrace.mayPass(error);
      return mayPass ? "pending" : "refused";
    }
  }

  async #open(): Promise<void> {
    const { ttlSeconds, timeoutMs } = this.options;
    const options = { timeoutMs, signal: this.ended, connections: this.#connections };
    try {
      const reply = await this.transport.limited<Opened>(
        "begin",
        "sessions/open",
        { ttl_seconds: ttlSeconds },
        options,
      );
      this.id = reply.answer.session;
      const validityMs = this.#validityMs(reply.answer);
      this.#setDeadline(reply.sent + validityMs);
      void this.#keepAlive(reply.sent, validityMs / renewalsPerTTL);
    } catch (error) {
      this.retire();
      throw error;
    }
  }

  /** Renews the lease until the session ends. */
  async #keepAlive(opened: number, intervalMs: number): Promise<void> {
    this.#renewalDue = opened + intervalMs;
    while (this.validForMs() > 0) {
      try {
        await this.#awaitRenewalDue();
        if (this.isIdle) return await this.closeIfIdle();
        this.#renewalDue = (await this.#renew()) + intervalMs;
        this.#failure = "";
      } catch (error) {
        this.#renewalDue = now() + renewalRetryMs;
        this.#failure = `: ${messageOf(error)}`;
        if (isRefusal(error, Code.aborted)) {
          this.#refusal = messageOf(error);
          this.#finish(this.#refusal);
        }
      }
    }
  }

  /** Throws when the session ends. Its timer keeps the process alive, unless the session is idle or the client closed. */
  async #awaitRenewalDue(): Promise<void> {
    const pauseMs = this.#renewalDue - now();
    if (pauseMs <= 0) return;

    const due = new Promise((resolve) => {
      this.#renewalTimer = setTimeout(resolve, pauseMs);
    });
    if (this.isIdle || this.transport.closed) this.#renewalTimer?.unref();
    await abortable(due, this.ended).finally(() => clearTimeout(this.#renewalTimer));
  }

  /** Renews the lease, and tells the holders what the cluster says of them. Returns when the request was sent. */
  async #renew(): Promise<number> {
    const holds = [...this.#participants].flatMap(({ held }) => held ?? []);
    const takesMs = checkMs * Math.max(holds.length - 1, 0);
    const options = { timeoutMs: this.validForMs(), takesMs, signal: this.ended, connections: this.#connections };
    const reply = await this.transport.call<Renewed>("sessions/renew", { session: this.id, holds }, options);
    this.#extend(reply);
    const { lost = [], release_asked: asked = [] } = reply.answer;
    const working = [...this.#participants].filter(({ isReleasing }) => !isReleasing);
    const holders = new Map(working.map((participant) => [participant.held?.token, participant]));
    for (const { token, reason } of asked) holders.get(token)?.askToRelease(reason);
    for (const token of lost) holders.get(token)?.lose("it was broken");
    if (this.isIdle) return reply.sent;
    if ([...this.#participants].every(({ isGone }) => isGone)) this.#finish("it was broken");
    return reply.sent;
  }

  #extend({ answer, sent }: Reply<Renewed>): void {
    if (this.validForMs() > 0) this.#setDeadline(Math.max(this.#deadline, sent + this.#validityMs(answer)));
  }

  /** Returns how long an answer lets holders work. The rest of the lease is their time to stop. */
  #validityMs(answer: Opened | Renewed): number {
    return answer.valid_for_ms - this.graceMs;
  }

  #setDeadline(deadline: number): void {
    this.#deadline = deadline;
    this.#cancelExpiry();
    if (!this.ended.aborted) this.#cancelExpiry = onDeadline(deadline, () => this.validForMs(), { ref: false });
  }

  #finish(why: string): void {
    if (this.ended.aborted) return;
    this.#cancelExpiry();
    if (this.isIdle) this.#unreserve();
    this.#end.abort();
    for (const participant of this.#participants) participant.lose(why);
  }
}

/** What came of a call that ends an attempt. A pending one is repeated. After a refusal, the lease has to expire. */
type Ending = "confirmed" | "pending" | "refused";

/** Ends an attempt in the cluster, and returns whether that is confirmed. */
type Release = (timeoutMs: number) => Promise<boolean>;
