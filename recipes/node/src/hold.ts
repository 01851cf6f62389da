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
   * also right just after a pause of the process or of the event loop. Signals derived from it follow only with the
   * next timer. If an operator breaks the hold, it aborts at the next renewal.
   */
  readonly signal: AbortSignal;
  /** Aborts when somebody asks for a release, as with `coordctl locks ask`. The holder decides. */
  readonly releaseAsked: AbortSignal;
}

/** The key of a method that only this package calls. Unlike an entry in a WeakMap, it survives `{ ...hold }`. */
export const checkHeld = Symbol("checkHeld");

/** A hold as a client makes it. */
export interface GrantedHold extends Hold {
  /** Throws if the hold is lost or released. Work that was only told to stop, as by a shutdown, still has it. */
  [checkHeld](): void;
}

/** Runs while something is held. The hold is released when its promise settles. */
export type Work<T> = (hold: Hold) => T | Promise<T>;

/** Is `Symbol.asyncDispose`, or nothing in a project whose `lib` lacks that symbol. */
type AsyncDisposeKey = SymbolConstructor extends { readonly asyncDispose: infer Key extends symbol } ? Key : never;

/**
 * What `Client.acquire` returns. With `await using hold = await client.acquire(name)`, the end of the block calls
 * `release`. If the block throws and the hold is lost too, as after `signal.throwIfAborted()`, JavaScript combines both
 * errors in a `SuppressedError`, whose property `error` is the `LostError`.
 */
export interface AcquiredHold extends Hold, Record<AsyncDisposeKey, () => Promise<void>> {
  /** Releases the hold, and rejects with a `LostError` if it has not lasted until now. Further calls do nothing. */
  release(): Promise<void>;
}
