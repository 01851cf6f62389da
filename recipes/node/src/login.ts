import { type Access, readLogin } from "./access.js";
import type { Connections, PostOptions } from "./connections.js";
import { Code, isRefusal, RefusedError } from "./errors.js";
import { abortable } from "./signals.js";
import { onIOTimeout } from "./time.js";

const wantsLogin = (error: unknown): error is RefusedError =>
  error instanceof RefusedError &&
  (error.code === Code.unauthenticated || /(user name is empty|auth store is old)$/.test(error.message));

/** Logs in once for all calls, because a login costs the member a password hash. */
export class Login {
  #token: string | undefined; // undefined before the login; "" if none is needed
  readonly #pending = new Map<string, Promise<string>>(); // by member, so that a silent one delays no other

  constructor(
    private readonly access: Access,
    private readonly connections: Connections,
  ) {}

  get hasSucceeded(): boolean {
    return this.#token !== undefined;
  }

  /** Makes a request with the token. If there is none or the member refuses it, it logs in with these options. */
  async withToken<T>(options: PostOptions, request: (token: string) => Promise<T>): Promise<T> {
    const known = this.#token;
    try {
      if (known !== undefined) return await request(known);
    } catch (error) {
      if (!wantsLogin(error)) throw error;
    }
    const token = await abortable(this.#replace(known, options), options.signal);
    try {
      return await request(token);
    } catch (error) {
      if (!wantsLogin(error)) throw error;
      if (token) throw new Error(error.message); // the member has not heard of the login yet
      throw new RefusedError(`${error.message}: give credentials, or user and password`, error.code);
    }
  }

  async #replace(refused: string | undefined, { url, timeoutMs }: PostOptions): Promise<string> {
    if (this.#token !== undefined && this.#token !== refused) return this.#token;
    const pending = this.#pending.get(url.href);
    if (pending) {
      const timeout = new AbortController(); // the pending login may have a longer one
      const cancelTimeout = onIOTimeout(timeoutMs, () => timeout.abort(new Error("timed out")));
      return abortable(pending, timeout.signal).finally(cancelTimeout);
    }
    const login = this.#authenticate({ url, timeoutMs });
    this.#pending.set(url.href, login);
    try {
      this.#token = await login;
      return this.#token;
    } finally {
      this.#pending.delete(url.href);
    }
  }

  async #authenticate(options: PostOptions): Promise<string> {
    const login = readLogin(this.access);
    if (!login.name) return "";
    try {
      return (await this.connections.post<{ token: string }>("/v3/auth/authenticate", login, options)).answer.token;
    } catch (error) {
      if (isRefusal(error, Code.failedPrecondition)) return ""; // the cluster has no users yet
      throw error;
    }
  }
}
