// A write through a follower takes one more hop. So a client that keeps acquiring moves to the member that leads.

import { now } from "./time.js";
import type { Transport } from "./transport.js";

/** A short script would not earn back the handshakes. */
const minAttempts = 10;
/** The endpoints may be load balancers, or lack the leader. */
const intervalMs = 60_000;

/** Asks the other endpoints in the background, so that an ill one delays no call. */
export class LeaderSearch {
  #attempts = 0;
  #searched = -Infinity;
  #search: AbortController | undefined;

  constructor(private readonly transport: Transport) {}

  /** Counts an attempt that has ended, and begins a search if one is due. */
  noteAttempt(): void {
    const { transport } = this;
    if (++this.#attempts < minAttempts || !transport.isAtFollower) return;
    // A failure postpones the search, because it may have been the leader that failed.
    if (now() < Math.max(this.#searched, transport.lastFailure) + intervalMs) return;

    this.#searched = now();
    this.#search = new AbortController();
    const { turn } = transport;
    for (const url of transport.otherMembers(turn)) {
      this.#ask(turn, url, this.#search.signal).catch(() => {}); // the client stays
    }
  }

  /** Ends the calls of a search, which would keep the process alive. */
  stop(): void {
    this.#search?.abort();
  }

  async #ask(turn: number, url: URL, signal: AbortSignal): Promise<void> {
    if (this.transport.closed) return;
    // The call is a write, because a leader whose disk hangs still answers others. The empty session expires.
    const { leads } = await this.transport.callAside(url, "sessions/open", { ttl_seconds: 1 }, 0, signal);
    if (!leads) return;

    this.transport.move(turn, url);
    this.stop();
  }
}
