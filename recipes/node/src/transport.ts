// Calls to a cluster: JSON over HTTP, with TLS, login and failover.

import { readFileSync } from "node:fs";
import * as http from "node:http";
import * as https from "node:https";
import { uptime } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { RefusedError, UnavailableError } from "./errors.js";
import { Limiter } from "./limiter.js";

/** How to reach a cluster. What is not given comes from the credentials folder. */
export interface Access {
  /** URLs of the members, by default http://127.0.0.1:2379. A string separates them by commas or white space. */
  endpoints?: string | readonly string[] | undefined;
  /** A folder with the files endpoints, user, password and ca.pem. It is read again for each connection and login. */
  credentials?: string | undefined;
  user?: string | undefined;
  password?: string | undefined;
  /** The content of PEM files: the CA of the members, and a certificate if they require one. */
  tls?: { ca?: string | Uint8Array; cert?: string | Uint8Array; key?: string | Uint8Array } | undefined;
}

export const Code = { notFound: 5, alreadyExists: 6, failedPrecondition: 9, aborted: 10, unauthenticated: 16 } as const;
const refusals: readonly unknown[] = [3, 7, 11, ...Object.values(Code)];
const maxAnswerBytes = 8 << 20;

/** Milliseconds of a monotonic clock. On Linux it runs while the machine is suspended, as a session's TTL does. */
export const now: () => number = process.platform === "linux" ? () => uptime() * 1000 : () => performance.now();

export const isRefusal = (error: unknown, code: number) => error instanceof RefusedError && error.code === code;

export const messageOf = (error: unknown): string =>
  error instanceof AggregateError ? messageOf(error.errors[0]) : error instanceof Error ? error.message : String(error);

const wantsLogin = (error: unknown): error is RefusedError =>
  error instanceof RefusedError &&
  (error.code === Code.unauthenticated || /(user name is empty|auth store is old)$/.test(error.message));

/** Returns the answer in a response. Any error but a `RefusedError` says that another member may do better. */
function decode(status: number | undefined, body: string): unknown {
  const answer = body.startsWith("{") ? (JSON.parse(body) as { code?: number; message?: string }) : undefined;
  if (answer && status === 200) return answer;
  const { code = 0, message = `HTTP ${status}: ${JSON.stringify(body.slice(0, 100))}` } = answer ?? {};
  if (code === Code.notFound && message === "Not Found") {
    throw new Error("it does not know this call: it is etcd, or an older coordd");
  }
  const full = code === 8 && !message.includes("too many"); // a full store, unlike overload, lasts
  throw full || refusals.includes(code) ? new RefusedError(message, code) : new Error(message);
}

export interface CallOptions {
  timeoutMs: number;
  /** How long the member may wait before it answers. */
  takesMs?: number;
  signal?: AbortSignal | undefined;
}

/** One try of a call. */
interface Try {
  url: URL;
  deadline: number;
  signal: AbortSignal | undefined;
}

/** Stays with one member until it fails. Idle connections do not keep the process alive. */
export class Transport {
  closed = false;
  readonly #access: Access;
  readonly #memberTimeoutMs: number; // after which a silent member is left
  readonly #plain = new http.Agent({ keepAlive: true, maxFreeSockets: 32 });
  readonly #secure = new https.Agent({ keepAlive: true, maxFreeSockets: 32 });
  readonly #limiter = new Limiter();
  #urls: URL[];
  #turn = 0; // how many members were left; it selects the present one
  #token: string | undefined; // undefined before the login; "" if none is needed
  #login: Promise<void> | undefined; // in progress

  constructor(access: Access, memberTimeoutMs: number) {
    this.#access = access;
    this.#memberTimeoutMs = memberTimeoutMs;
    this.#urls = this.#readUrls();
    this.#readLogin(); // a folder that lacks a file fails now
    if (this.#urls.some((url) => url.protocol === "https:")) this.#readTLS();
  }

  /** Calls a method of coord.v1 that is safe to repeat. `sent` is when the request that was answered began. */
  async call<T>(method: string, request: object, options: CallOptions): Promise<{ answer: T; sent: number }> {
    const { timeoutMs, takesMs = 0, signal } = options;
    const deadline = now() + takesMs + timeoutMs;
    const failures = new Map<string, string>();
    for (let tries = 0; ; tries++) {
      const rounds = Math.min(Math.floor(tries / this.#urls.length), 4); // if all were too slow, each gets more time
      if (rounds) await sleep(Math.max(0, Math.min((20 + 80 * Math.random()) * rounds, deadline - now())));
      signal?.throwIfAborted();
      if (tries && now() >= deadline) break;
      const turn = this.#turn;
      const url = this.#member();
      try {
        const sent = now();
        // A login can be slow at every member, and before the first one no hold depends on this call.
        const patience = 2 ** (this.#token === undefined ? Math.max(rounds, Math.min(tries, 2)) : rounds);
        const at = { url, signal, deadline: Math.min(deadline, sent + takesMs + this.#memberTimeoutMs * patience) };
        return { answer: (await this.#postAsUser(at, `/coord.v1/${method}`, request)) as T, sent };
      } catch (error) {
        signal?.throwIfAborted();
        if (error instanceof RefusedError) throw error;
        if (!failures.has(url.origin)) failures.set(url.origin, messageOf(error));
        if (this.#turn === turn) this.#turn++; // otherwise another call has left that member already
      }
    }
    throw new UnavailableError(`no member answers: ${[...failures].map((failure) => failure.join(": ")).join("; ")}`);
  }

  /** Is `call` for a call that begins new work, and so can wait for others. */
  begin<T>(method: string, request: object, { timeoutMs, signal }: CallOptions): Promise<{ answer: T; sent: number }> {
    return this.#limiter.run(timeoutMs, signal, (timeoutMs) => this.call<T>(method, request, { timeoutMs, signal }));
  }

  close(): void {
    this.closed = true;
    this.#plain.destroy();
    this.#secure.destroy();
  }

  #file(name: string): string | undefined {
    const folder = this.#access.credentials;
    return folder === undefined ? undefined : readFileSync(join(folder, name), "utf8").replace(/[\r\n]+$/, "");
  }

  #readUrls(): URL[] {
    const { endpoints = this.#file("endpoints") ?? "127.0.0.1:2379", credentials, tls } = this.#access;
    const scheme = tls || credentials ? "https://" : "http://";
    const words = String(endpoints).match(/[^\s,]+/g) ?? [];
    const urls = words.map((word) => new URL(word.includes("://") ? word : scheme + word));
    if (urls.length === 0 || urls.some((url) => !/^https?:$/.test(url.protocol) || url.username)) {
      throw new TypeError("endpoints must be URLs without a user, such as https://10.0.0.1:2379");
    }
    if (tls && urls.some((url) => url.protocol === "http:")) {
      throw new TypeError("with tls, endpoints must begin with https://");
    }
    return urls;
  }

  #readLogin(): { name: string | undefined; password: string | undefined } {
    const { user = this.#file("user"), password = this.#file("password") } = this.#access;
    return { name: user, password };
  }

  #readTLS(): https.RequestOptions {
    const { ca = this.#file("ca.pem"), cert, key } = this.#access.tls ?? {};
    return { ca, cert, key } as https.RequestOptions;
  }

  #member(): URL {
    try {
      this.#urls = this.#readUrls();
    } catch {
      // While the file is being replaced, the last endpoints serve.
    }
    return this.#urls[this.#turn % this.#urls.length] as URL;
  }

  async #postAsUser(at: Try, path: string, request: object): Promise<unknown> {
    const known = this.#token;
    try {
      if (known !== undefined) return await this.#post(at, path, request, known);
    } catch (error) {
      if (!wantsLogin(error)) throw error;
    }
    const token = await this.#replaceToken(known, at);
    try {
      return await this.#post(at, path, request, token);
    } catch (error) {
      if (!wantsLogin(error)) throw error;
      if (token) throw new Error(error.message); // the member has not heard of the login yet
      throw new RefusedError(`${error.message}: give credentials, or user and password`, error.code);
    }
  }

  /** Logs in once for all calls, because a login costs the member a password hash. None of them waits long. */
  async #replaceToken(refused: string | undefined, at: Try): Promise<string> {
    if (this.#login) await Promise.race([this.#login, sleep(this.#memberTimeoutMs / 2, undefined, { ref: false })]);
    if (this.#token !== undefined && this.#token !== refused) return this.#token;
    const login = this.#logIn(at).then((token) => {
      this.#token = token;
      return token;
    });
    const ended = () => {
      this.#login = undefined;
    };
    this.#login = login.then(ended, ended);
    return login;
  }

  async #logIn(at: Try): Promise<string> {
    const login = this.#readLogin();
    if (!login.name) return "";
    try {
      return ((await this.#post(at, "/v3/auth/authenticate", login, "")) as { token: string }).token;
    } catch (error) {
      if (isRefusal(error, Code.failedPrecondition)) return ""; // the cluster has no users yet
      throw error;
    }
  }

  async #post({ url, deadline, signal }: Try, path: string, request: object, token: string): Promise<unknown> {
    signal?.throwIfAborted();
    const secure = url.protocol === "https:";
    const call = (secure ? https : http).request(url, {
      method: "POST",
      path: url.pathname.replace(/\/$/, "") + path,
      headers: { "content-type": "application/json", ...(token && { authorization: token }) },
      agent: secure ? this.#secure : this.#plain,
      ...(secure && this.#readTLS()),
    });
    const cancel = () => call.destroy(new Error("timed out"));
    const timer = setTimeout(cancel, Math.max(1, deadline - now()));
    signal?.addEventListener("abort", cancel);
    try {
      const response = await new Promise<http.IncomingMessage>((resolve, reject) => {
        call.on("response", resolve).on("error", reject).end(JSON.stringify(request));
      });
      let body = "";
      for await (const chunk of response.setEncoding("utf8")) {
        body += chunk;
        if (body.length > maxAnswerBytes) throw new Error("the answer is too long");
      }
      return decode(response.statusCode, body);
    } finally {
      clearTimeout(timer);
      signal?.removeEventListener("abort", cancel);
    }
  }
}
