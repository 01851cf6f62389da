// What this package needs of abort signals.

const listeners = new WeakMap<AbortSignal, Set<() => void>>();

function notify(this: AbortSignal): void {
  for (const listener of listeners.get(this) ?? []) listener();
}

/**
 * Calls `aborted` when a signal aborts, or now if it has. Returns a function that cancels that. All callers share one
 * event listener, because Node warns of a leak if a signal has more than ten.
 */
export function onAbort(signal: AbortSignal | undefined, aborted: (reason: unknown) => void): () => void {
  if (!signal) return () => {};
  if (signal.aborted) {
    aborted(signal.reason);
    return () => {};
  }
  const listener = () => aborted(signal.reason);
  const all = listeners.get(signal) ?? new Set();
  listeners.set(signal, all.add(listener));
  if (all.size === 1) signal.addEventListener("abort", notify);
  return () => {
    all.delete(listener);
    if (all.size === 0) signal.removeEventListener("abort", notify);
  };
}

/** Waits for a promise until a signal aborts. The promise's work goes on, so others can wait for it too. */
export function abortable<T>(promise: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  return new Promise((resolve, reject) => {
    void promise.then(resolve, reject).finally(onAbort(signal, reject));
  });
}

/** Makes a signal call `update` before it says whether it is aborted. After a pause, timers are too late for that. */
export function updateOnRead(signal: AbortSignal, update: () => void): void {
  const aborted = () => {
    update();
    return Reflect.get(AbortSignal.prototype, "aborted", signal);
  };
  const throwIfAborted = () => {
    if (aborted()) throw signal.reason;
  };
  Object.defineProperties(signal, { aborted: { get: aborted }, throwIfAborted: { value: throwIfAborted } });
}
