// The wait for a renewed password, which the cluster demands before it has reached the folder.

import { isWrongPassword } from "./answers.js";
import { now } from "./time.js";

const graceMs = 30_000;
/** Each login costs a member a password hash. */
const loginIntervalMs = 1000;
/** How often a waiting call looks for the new password. */
export const passwordRetryMs = 200;

/**
 * Counts the time for which a client waits for a new password. The time belongs to the client and not to a call.
 * Otherwise repeated calls would wait forever for a deleted user.
 */
export class PasswordGrace {
  #successes = 0;
  #refusals: { first: number; last: number; login: string; error: unknown } | undefined; // since the last success

  /**
   * Throws the last refusal if it is too early to send the same login again. `login` identifies user and password.
   * Returns a function for the error of this login.
   */
  beginLogin(login: string): (error: unknown) => void {
    const refusals = this.#refusals;
    if (refusals?.login === login && now() < refusals.last + loginIntervalMs) throw refusals.error;

    const successes = this.#successes;
    return (error) => {
      // After the success of another login, the refusal is out of date.
      if (successes === 0 || successes !== this.#successes || !isWrongPassword(error)) return;
      this.#refusals = { first: this.#refusals?.first ?? now(), last: now(), login, error };
    };
  }

  noteSuccess(): void {
    this.#successes++;
    this.#refusals = undefined;
  }

  /** Reports whether a new password may still end this error. The refusal of a client's first login is final. */
  mayPass(error: unknown): boolean {
    if (this.#successes === 0 || !isWrongPassword(error)) return false;
    return !this.#refusals || now() < this.#refusals.first + graceMs;
  }
}
