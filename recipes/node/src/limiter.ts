import { UnavailableError } from "./errors.js";

const maxCalls = 8;

/**
 * Lets only a few calls begin new work at a time. Otherwise a burst opens a connection for each call, the handshakes make
 * the calls time out, and each repetition opens another one.
 */
export class Limiter {
  #running = 0;
  readonly #waiting = new Set<() => void>();
  #progress = 0; // when a call was last answered
  #outage = "no member answers"; // what the last call that was not answered said

  /** Runs a call with what is left of a timeout. Waiting counts only while the calls ahead get no answers. */
  async run<T>(
    timeoutMs: number,
    signal: AbortSignal | undefined,
    call: (timeoutMs: number) => Promise<T>,
  ): Promise<T> {
    const start = performance.now();
    await this.#enter(signal);
    try {
      const leftMs = Math.max(start, this.#progress) + timeoutMs - performance.now();
      if (leftMs <= 0) throw new UnavailableError(this.#outage);
      const result = await call(leftMs);
      this.#progress = performance.now();
      return result;
    } catch (error) {
      if (error instanceof UnavailableError) this.#outage = error.message;
      throw error;
    } finally {
      const [next] = this.#waiting;
      if (next) next();
      else this.#running--;
    }
  }

  async #enter(signal: AbortSignal | undefined): Promise<void> {
    signal?.throwIfAborted();
    if (this.#running < maxCalls) {
      this.#running++;
      return;
    }
    await new Promise<void>((resolve, reject) => {
      const leave = () => {
        this.#waiting.delete(leave);
        signal?.removeEventListener("abort", leave);
        if (signal?.aborted) reject(signal.reason);
        else resolve();
      };
      this.#waiting.add(leave);
      signal?.addEventListener("abort", leave);
    });
  }
}
