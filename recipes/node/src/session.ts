// A session of coord.v1. Each acquisition has one of its own, so whatever a failed call has left in the store ends with it.

import { setTimeout as sleep } from "node:timers/promises";
import { ClosedError, LostError, UnavailableError } from "./errors.js";
import { type CallOptions, Code, isRefusal, messageOf, now, type Transport } from "./transport.js";

const retryMs = 200;

/** What the work of `Client.lock`, `semaphore`, `lead` or `runOnce` holds. */
export interface Hold {
  /** The fencing token. Send it with each write. */
  readonly token: string;
  /** 41 characters that sort in the order of the grants, for a column of a database. */
  readonly sortKey: string;
  /** For a semaphore, the token of each slot that is held, but at most the first 64. */
  readonly slotTokens: readonly string[];
  /**
   * Aborts when the work must stop, and after it has ended. `aborted` and `throwIfAborted` read the clock, so they are
   * also right just after a pause of the process or of the event loop.
   */
  readonly signal: AbortSignal;
  /** Aborts when somebody asks for a release. The holder decides. */
  readonly releaseAsked: AbortSignal;
}

export interface Granted {
  token: string;
  sort_key: string;
  slot_tokens?: string[];
}

interface Renewed {
  valid_for_ms: number;
  lost?: string[];
  release_asked?: { reason?: string }[];
}

/** Makes a signal call `update` before it says whether it is aborted. After a pause, timers are too late for that. */
function updateOnRead(signal: AbortSignal, update: () => void): void {
  const aborted = () => {
    update();
    return Reflect.get(AbortSignal.prototype, "aborted", signal);
  };
  const throwIfAborted = () => {
    if (aborted()) throw signal.reason;
  };
  Object.defineProperties(signal, { aborted: { get: aborted }, throwIfAborted: { value: throwIfAborted } });
}

/** Renews a lease, and knows by the local clock how long the lease certainly lasts. */
export class Session {
  readonly #stop = new AbortController(); // of the work; the session may last until the work has stopped
  readonly #end = new AbortController(); // of the renewals
  readonly #asked = new AbortController();
  readonly #validityMs: number;
  #deadline: number;
  #timers: NodeJS.Timeout[] = [];
  #token = ""; // of the hold, once it is granted
  #failure = ""; // of the last renewal
  #loss: Error | undefined; // final

  static async open(transport: Transport, name: string, ttlSeconds: number, timeoutMs: number, signal: AbortSignal) {
    const request = { ttl_seconds: ttlSeconds };
    const { answer, sent } = await transport.begin<Renewed & { session: string }>("sessions/open", request, {
      timeoutMs,
      signal,
    });
    return new Session(transport, name, timeoutMs, answer.session, answer.valid_for_ms, sent);
  }

  private constructor(
    private readonly transport: Transport,
    readonly name: string,
    private readonly timeoutMs: number,
    readonly id: string,
    validityMs: number,
    sent: number,
  ) {
    this.#validityMs = validityMs;
    this.#deadline = sent + validityMs;
    updateOnRead(this.signal, () => this.loss());
    this.#schedule();
  }

  get signal(): AbortSignal {
    return this.#stop.signal;
  }

  /** Tells the work to stop. */
  interrupt(reason: unknown): void {
    this.#stop.abort(reason);
  }

  /** Returns why the session is invalid. One that was invalid for a moment stays so. */
  loss(): Error | undefined {
    if (!this.#loss && now() >= this.#deadline) this.#lose(`it was not renewed in time${this.#failure}`);
    return this.#loss;
  }

  hold({ token, sort_key: sortKey, slot_tokens: slotTokens = [] }: Granted): Hold {
    this.#token = token;
    return { token, sortKey, slotTokens, signal: this.signal, releaseAsked: this.#asked.signal };
  }

  /** Makes a call that needs the session or its hold. It ends when the work must stop. */
  call<T>(method: string, request: object, takesMs = 0): Promise<T> {
    return this.#call(method, request, { timeoutMs: this.timeoutMs, takesMs, signal: this.signal });
  }

  /** Is `call` for the end of the work: it tries for as long as the session is valid. */
  insist(method: string, request: object): Promise<unknown> {
    const timeoutMs = Math.max(this.timeoutMs, this.#deadline - now());
    return this.#call(method, request, { timeoutMs, signal: this.#end.signal });
  }

  async #call<T>(method: string, request: object, options: CallOptions): Promise<T> {
    try {
      return (await this.transport.call<T>(method, request, options)).answer;
    } catch (error) {
      throw isRefusal(error, Code.aborted) ? this.#lose(messageOf(error)) : error;
    }
  }

  /** Throws if the hold has not lasted until now. It asks the cluster for a break since the last renewal. */
  async confirm(): Promise<void> {
    const loss = this.loss();
    if (loss) throw loss;
    const why = await this.#renew(Math.min(this.timeoutMs, this.#deadline - now()));
    if (why) throw this.#lose(why);
  }

  /** Releases what the session has. If no member answers, it keeps trying in the background. */
  async close(): Promise<void> {
    const timeoutMs = Math.max(1000, this.loss() ? 0 : Math.min(this.timeoutMs, this.#deadline - now()));
    this.#finish(new ClosedError(`${this.name} was released`));
    if (!(await this.#revoke(timeoutMs))) void this.#revokeLater();
  }

  /** Ends the session in the cluster. Returns whether a member has answered. */
  #revoke(timeoutMs: number): Promise<boolean> {
    return this.transport.call("sessions/close", { session: this.id }, { timeoutMs }).then(
      () => true,
      (error) => !(error instanceof UnavailableError),
    );
  }

  /** After an outage, a cluster gives each lease its TTL again. So it would keep the lock, or even grant it. */
  async #revokeLater(): Promise<void> {
    do {
      await sleep(1000, undefined, { ref: false }); // the process may exit here
    } while (!this.transport.closed && !(await this.#revoke(this.timeoutMs)));
  }

  #lose(why: string): Error {
    return this.#finish(new LostError(`lost ${this.name}: ${why}`));
  }

  #finish(loss: Error): Error {
    this.#loss ??= loss;
    this.#timers.forEach(clearTimeout);
    this.#end.abort(this.#loss);
    this.#stop.abort(this.#loss);
    return this.#loss;
  }

  /** Sets the timers of the next renewal and of the deadline. They keep the process alive. */
  #schedule(): void {
    this.#timers.forEach(clearTimeout);
    const leftMs = this.#deadline - now();
    const renew = async () => {
      const why = await this.#renew(this.#deadline - now());
      if (why) this.#lose(why);
      if (!this.loss()) this.#schedule();
    };
    this.#timers = [
      setTimeout(renew, Math.max(leftMs - (this.#validityMs * 2) / 3, retryMs)),
      setTimeout(() => this.loss() ?? this.#schedule(), Math.max(leftMs, 1)),
    ];
  }

  /** Renews the lease. If the cluster says that the session or its hold has ended, it returns why. */
  async #renew(timeoutMs: number): Promise<string> {
    const request = { session: this.id, holds: this.#token ? [{ token: this.#token, name: this.name }] : [] };
    try {
      const options = { timeoutMs, signal: this.#end.signal };
      const { answer, sent } = await this.transport.call<Renewed>("sessions/renew", request, options);
      this.#failure = "";
      if (!this.loss()) this.#deadline = Math.max(this.#deadline, sent + answer.valid_for_ms);
      if (answer.release_asked?.[0]) this.#asked.abort(answer.release_asked[0].reason);
      return answer.lost?.length ? "it was broken" : "";
    } catch (error) {
      this.#failure = `: ${messageOf(error)}`;
      return isRefusal(error, Code.aborted) ? messageOf(error) : "";
    }
  }
}
