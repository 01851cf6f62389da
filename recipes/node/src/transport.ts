// Calls to a cluster, with failover and bounded concurrency.

import { setTimeout as sleep } from "node:timers/promises";
import { UnknownCallError, unavailable, withGrant } from "./answers.js";
import { Connections, type Reply } from "./connections.js";
import { CertificateError, Code, RefusedError, type UnavailableError } from "./errors.js";
import { LeaderSearch } from "./leader-search.js";
import { Limiter } from "./limiter.js";
import { Login } from "./login.js";
import { PasswordGrace } from "./password.js";
import type { Settings } from "./settings.js";
import { now } from "./time.js";

const maxSpareConnections = 16;
/** A connection may stay silent after an outage has ended. With this limit, a client is back within 10 s. */
const maxTryMs = 8000;
/** After a member has failed, the others have so long to answer before the cluster counts as silent. */
const failoverMs = 1000;

export interface CallOptions {
  timeoutMs: number;
  /** How long the member may take before the timeout begins. */
  takesMs?: number;
  signal?: AbortSignal | undefined;
  /** The result of `Transport.reserve`. By default a call shares connections with others. */
  connections?: Connections;
}

/** Stays with one member until it fails, or until `move`. */
export class Transport {
  /** Each sort of call has its own limit, so that none starves another. Renewals have none. */
  readonly limiters = {
    /** New sessions, and questions. */
    begin: new Limiter(8),
    /** Acquisitions that return at once. */
    acquire: new Limiter(32),
    /** Acquisitions that wait. A member takes 2,048 requests at a time from all processes of a user. */
    poll: new Limiter(128),
    /** The calls of holders, and releases. */
    finish: new Limiter(32),
  } as const;
  readonly passwordGrace = new PasswordGrace();
  readonly leaderSearch: LeaderSearch = new LeaderSearch(this);
  closed = false;
  /** When a try of a call last failed. */
  lastFailure = -Infinity;
  /** Is set from when a call has failed at every member until any call is answered. */
  outage: UnavailableError | undefined;
  readonly #common: Connections;
  readonly #slow: Connections; // of calls that wait at the member, so that these never take the common ones
  readonly #spare: Connections[] = [];
  readonly #login: Login;
  #unanswered: { since: number; failures: Map<string, unknown> } | undefined; // the first failing call since an answer
  #urls: URL[];
  #turn = 0; // it selects the present member, and only grows
  #turnAfterFailure = 0; // later turns were reached by `move`
  #followerTurn: number | undefined; // of the member that has last said that it does not lead
  readonly #reservedTurns = new WeakMap<Connections, number>(); // where reserved connections were last answered

  constructor(
    private readonly settings: Settings,
    /** After how long a silent member is left. */
    private readonly memberTimeoutMs: number,
    /** Hears of each failure during an outage. */
    private readonly onOutage: (error: UnavailableError) => void,
  ) {
    this.#common = new Connections(settings);
    this.#slow = new Connections(settings);
    this.#login = new Login(settings, this.#common, this.passwordGrace);
    this.#urls = settings.urls();
  }

  /** Calls a method of coord.v1 that is safe to repeat. */
  async call<T>(method: string, request: object, options: CallOptions): Promise<Reply<T>> {
    const { takesMs = 0, signal, connections = takesMs > 0 ? this.#slow : this.#common } = options;
    const failures = new Map<string, unknown>();
    const unaware = new Set<string>(); // These members do not know the method.
    let leftMs = Math.max(takesMs + options.timeoutMs, 1);
    for (let tries = 0; leftMs > 0; tries++) {
      signal?.throwIfAborted();
      const turn = tries === 0 ? this.#firstTurn(connections) : this.#turn;
      const url = this.#member(turn);
      const loginMs = Math.min(leftMs, this.#tryTimeoutMs(tries, 0));
      const timeoutMs = Math.min(leftMs, this.#tryTimeoutMs(tries, takesMs));
      const post = (token: string) =>
        connections.post<T>(`/coord.v1/${method}`, request, { url, timeoutMs, token, signal });
      const start = performance.now();
      try {
        const reply = await this.#login.withToken({ url, timeoutMs: loginMs, signal }, post);
        this.#noteAnswer();
        if (turn === this.#turn) this.#followerTurn = reply.leads === false ? turn : undefined;
        if (options.connections) this.#reservedTurns.set(connections, turn);
        return reply;
      } catch (error) {
        signal?.throwIfAborted();
        if (error instanceof RefusedError) {
          this.#noteAnswer();
          throw error.code === Code.permissionDenied ? withGrant(error, request, this.settings.user()) : error;
        }
        if (error instanceof UnknownCallError) this.#refuseIfAllUnaware(url, error, unaware);
        // The first failure says the most, because the last try may have had little time.
        if (!failures.has(url.origin) || error instanceof CertificateError) failures.set(url.origin, error);
        this.#unanswered ??= { since: performance.now(), failures };
      }
      if (this.#turn === turn) this.#turn++; // otherwise another call has left that member already
      this.#turnAfterFailure = this.#turn;
      this.lastFailure = now();
      leftMs -= Math.min(performance.now() - start, timeoutMs); // any further time was the event loop's
      const allFailed = tries > 0 && this.#urls.every(({ origin }) => failures.has(origin));
      if (allFailed || leftMs <= 0) this.#reportOutage(unavailable(failures));
      const pauseMs = Math.min((20 + 80 * Math.random()) * this.#rounds(tries + 1), leftMs);
      if (pauseMs > 0) await sleep(pauseMs);
      leftMs -= pauseMs;
    }
    signal?.throwIfAborted();
    throw unavailable(failures);
  }

  /** The number that selects the present member. */
  get turn(): number {
    return this.#turn;
  }

  /** Whether the present member has said that it does not lead. */
  get isAtFollower(): boolean {
    return this.#followerTurn === this.#turn;
  }

  /** Sends further calls to another member, unless the client has left that of `turn` meanwhile. */
  move(turn: number, to: URL): void {
    const index = this.#urls.findIndex(({ href }) => href === to.href);
    if (this.#turn !== turn || index < 0) return;
    const { length } = this.#urls;
    this.#turn += (index + length - (turn % length)) % length;
  }

  /** Returns the other members than the one that a turn selects. */
  otherMembers(turn: number): URL[] {
    const index = turn % this.#urls.length;
    const others = [...this.#urls.slice(index), ...this.#urls.slice(0, index)];
    return others.filter(({ href }) => href !== this.#urls[index]?.href);
  }

  /** Tries a call once, at the given member. Its failure is no outage, and moves no other call. */
  callAside<T>(url: URL, method: string, request: object, takesMs: number, signal: AbortSignal): Promise<Reply<T>> {
    const timeoutMs = this.#tryTimeoutMs(0, takesMs);
    return this.#login.withToken({ url, timeoutMs: this.memberTimeoutMs, signal }, (token) =>
      this.#slow.post<T>(`/coord.v1/${method}`, request, { url, timeoutMs, token, signal }),
    );
  }

  /** Returns an error if a try has failed and no member has answered since. Members that hang are an outage later. */
  silence(): UnavailableError | undefined {
    if (!this.#unanswered || performance.now() < this.#unanswered.since + failoverMs) return undefined;
    return unavailable(this.#unanswered.failures);
  }

  /** Is `call` within a limit. */
  limited<T>(
    sort: keyof Transport["limiters"],
    method: string,
    request: object,
    options: CallOptions,
  ): Promise<Reply<T>> {
    return this.limiters[sort].run(options, (timeoutMs) => this.call<T>(method, request, { ...options, timeoutMs }));
  }

  /** Returns connections that no other caller uses until `unreserve`. */
  reserve(): Connections {
    return this.#spare.pop() ?? new Connections(this.settings);
  }

  unreserve(connections: Connections): void {
    this.#reservedTurns.delete(connections);
    if (this.closed || this.#spare.length >= maxSpareConnections) connections.close();
    else this.#spare.push(connections);
  }

  close(): void {
    this.closed = true;
    this.leaderSearch.stop();
    for (const connections of [this.#common, this.#slow, ...this.#spare]) connections.close();
  }

  #refuseIfAllUnaware(url: URL, failure: UnknownCallError, unaware: Set<string>): void {
    unaware.add(url.href);
    if (!this.#urls.every(({ href }) => unaware.has(href))) return;
    this.#noteAnswer();
    throw new RefusedError(`${url.origin}: ${failure.message}`, Code.unimplemented);
  }

  #noteAnswer(): void {
    this.outage = undefined;
    this.#unanswered = undefined;
  }

  #reportOutage(error: UnavailableError): void {
    this.outage ??= error;
    this.onOutage(error);
  }

  /** Returns how often a call has tried all members, but at most 4. */
  #rounds(tries: number): number {
    return Math.min(Math.floor(tries / this.#urls.length), 4);
  }

  /** If all members were too slow, each gets more time. */
  #tryTimeoutMs(tries: number, takesMs: number): number {
    // A login can be slow at every member, and before the first one no hold depends on this call.
    const doublings = Math.max(this.#rounds(tries), this.#login.hasSucceeded ? 0 : Math.min(tries, 2));
    return Math.min(takesMs + this.memberTimeoutMs * 2 ** doublings, maxTryMs);
  }

  /** Reserved connections do not follow a `move`: with a busy event loop, a handshake could make a renewal late. */
  #firstTurn(connections: Connections): number {
    const reserved = this.#reservedTurns.get(connections) ?? this.#turn;
    return reserved < this.#turnAfterFailure ? this.#turn : reserved;
  }

  #member(turn: number): URL {
    this.#urls = this.settings.urls();
    return this.#urls[turn % this.#urls.length] as URL;
  }
}
