import { isWrongPassword, wantsLogin } from "./answers.js";
import type { Connections, PostOptions } from "./connections.js";
import { Code, isRefusal, RefusedError } from "./errors.js";
import type { PasswordGrace } from "./password.js";
import type { Settings } from "./settings.js";
import { abortable } from "./signals.js";
import { onIOTimeout } from "./time.js";

const usersAreOff =
  "user authentication is disabled, so only the holder of the secret is served; run `coordctl auth enable` on a member";

/** Logs in once for all calls, because a login costs the member a password hash. */
export class Login {
  #token: string | undefined; // undefined before the login; "" if none is needed
  readonly #pending = new Map<string, Promise<string>>(); // by member, so that a silent one delays no other

  constructor(
    private readonly settings: Settings,
    private readonly connections: Connections,
    private readonly grace: PasswordGrace,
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
      const advice = this.settings.user() ? usersAreOff : "give credentials, or user and password";
      throw new RefusedError(`${error.message}: ${advice}`, error.code);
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
    const name = this.settings.user();
    const passwords = name ? this.settings.passwords() : [];
    const noteFailure = this.grace.beginLogin(JSON.stringify([name, passwords]));
    for (const password of passwords) {
      const login = { name, password };
      try {
        const { answer } = await this.connections.post<{ token: string }>("/v3/auth/authenticate", login, options);
        if (this.settings.followsPassword()) this.grace.noteSuccess();
        return answer.token;
      } catch (error) {
        if (isRefusal(error, Code.failedPrecondition)) break; // The cluster has no users yet.
        if (password !== passwords.at(-1) && isWrongPassword(error)) continue;
        noteFailure(error);
        throw error;
      }
    }
    return "";
  }
}
