// The clock, and timers that allow for a blocked event loop.

import { uptime } from "node:os";

const maxTimerMs = 2 ** 31 - 1;
/** An answer can take five turns of the event loop: one for DNS, one for TCP, two for TLS and one for HTTP. */
const ioTurns = 5;

/** Milliseconds of a monotonic clock. On Linux it runs while the machine is suspended, as a session's TTL does. */
export const now: () => number = process.platform === "linux" ? () => uptime() * 1000 : () => performance.now();

/**
 * Calls `reached` when `now` has reached a deadline, which may be infinite. Returns a function that cancels that.
 * `ref` says whether the timer keeps the process alive.
 */
export function onDeadline(deadline: number, reached: () => void, { ref = true } = {}): () => void {
  const start = (): NodeJS.Timeout => {
    const started = setTimeout(check, Math.min(Math.max(deadline - now(), 1), maxTimerMs));
    return ref ? started : started.unref();
  };
  const check = () => {
    if (now() >= deadline) reached();
    else timer = start();
  };
  let timer = start();
  return () => clearTimeout(timer);
}

/**
 * Calls `expired` after a timeout for I/O. Returns a function that cancels that.
 *
 * After the event loop was blocked, Node runs timers before it reads what has arrived. So the timeout runs in steps, of
 * which a block uses up only one, and the loop polls once more after the last step.
 */
export function onIOTimeout(timeoutMs: number, expired: () => void): () => void {
  let steps = ioTurns;
  let last: NodeJS.Immediate | undefined;
  const step = () => {
    if (steps-- > 0) timer = setTimeout(step, Math.ceil(timeoutMs / ioTurns));
    else last = setImmediate(expired);
  };
  let timer: NodeJS.Timeout;
  step();
  return () => {
    clearTimeout(timer);
    clearImmediate(last);
  };
}
