// Single requests to a member: JSON over HTTP, with or without TLS.

import * as http from "node:http";
import * as https from "node:https";
import { setImmediate as nextTurn } from "node:timers/promises";
import { TLSSocket } from "node:tls";
import { decode, isCertificateAlert } from "./answers.js";
import { CertificateError, messageOf, RefusedError } from "./errors.js";
import type { Settings } from "./settings.js";
import { onAbort } from "./signals.js";
import { now, onIOTimeout } from "./time.js";

/** A member that is silent from the start is left after this time, however long its answer may take. */
const maxConnectMs = 4000;
const maxAnswerBytes = 8 << 20;
const agentOptions = { keepAlive: true, maxFreeSockets: 32 };
/** A handshake takes the CPU time of many requests. Too many in one turn of the event loop would delay the renewals. */
const connectsPerTurn = 2;
const leadsByHeader = new Map([
  ["true", true],
  ["false", false],
]);

export interface PostOptions {
  url: URL;
  timeoutMs: number;
  /** The token of a login. */
  token?: string;
  signal?: AbortSignal | undefined;
}

export interface Reply<T> {
  answer: T;
  /** A time just before the request was sent. A lease counts from it. */
  sent: number;
  /** Whether the member leads. Older members and some proxies do not say. */
  leads: boolean | undefined;
}

/** A pool of connections. Idle ones do not keep the process alive. */
export class Connections {
  readonly #agents = new Map<string, http.Agent>(); // by member
  #connects = 0; // in this turn of the event loop

  constructor(private readonly settings: Settings) {}

  async post<T>(path: string, request: object, options: PostOptions): Promise<Reply<T>> {
    const { url, signal } = options;
    for (;;) {
      signal?.throwIfAborted();
      const agent = this.#agent(url);
      const hasIdle = Object.keys(agent.freeSockets).length > 0;
      if (hasIdle || this.#takeConnect()) return this.#send(agent, path, JSON.stringify(request), options);
      await nextTurn();
    }
  }

  close(): void {
    for (const agent of this.#agents.values()) agent.destroy();
  }

  #agent(url: URL): http.Agent {
    const known = this.#agents.get(url.origin);
    if (known) return known;
    const options = { ...agentOptions, ...this.settings.identityCheck(url) };
    const agent = new (url.protocol === "https:" ? https : http).Agent(options);
    this.#agents.set(url.origin, agent);
    return agent;
  }

  /**
   * Closes the idle connections of an agent, and the others after their requests. Behind a load balancer they may all
   * lead to the member that has failed, and only a new connection reaches another one.
   */
  #retire({ origin }: URL, agent: http.Agent): void {
    if (this.#agents.get(origin) === agent) this.#agents.delete(origin);
    agent.maxFreeSockets = 0;
    for (const socket of Object.values(agent.freeSockets).flat()) socket?.destroy();
  }

  /** Counts a new connection, or returns false if this turn has had its share. */
  #takeConnect(): boolean {
    if (this.#connects === connectsPerTurn) return false;
    if (this.#connects++ === 0) {
      setImmediate(() => {
        this.#connects = 0;
      });
    }
    return true;
  }

  async #send<T>(agent: http.Agent, path: string, json: string, options: PostOptions): Promise<Reply<T>> {
    const { url, timeoutMs, token, signal } = options;
    const secure = url.protocol === "https:";
    const call = (secure ? https : http).request(url, {
      method: "POST",
      path: url.pathname.replace(/\/$/, "") + path,
      headers: { "content-type": "application/json", ...(token && { authorization: token }) },
      agent,
      ...(secure && (this.settings.tls() as https.RequestOptions)),
    });
    const timeOut = () => call.destroy(new Error("timed out"));
    const cancelConnectTimeout = call.reusedSocket ? undefined : onIOTimeout(maxConnectMs, timeOut);
    // The request is sent after the handshake, so that a slow handshake does not shorten a lease.
    let sent = 0;
    const send = () => {
      cancelConnectTimeout?.();
      sent = now();
      call.end(json);
    };
    if (call.reusedSocket) send();
    else call.once("socket", (socket) => socket.once(secure ? "secureConnect" : "connect", send));
    const cancelTimeout = onIOTimeout(timeoutMs, timeOut);
    const ignoreAbort = onAbort(signal, () => call.destroy(new Error("aborted")));
    try {
      const response = await new Promise<http.IncomingMessage>((resolve, reject) => {
        call.on("response", resolve).on("error", reject);
      });
      let body = "";
      for await (const chunk of response.setEncoding("utf8")) {
        body += chunk;
        if (body.length > maxAnswerBytes) throw new Error("the answer is too long");
      }
      // After a block of the event loop, the answer can arrive before Node has noted the end of the request. Until
      // then the connection is not free, and the next renewal would need a handshake.
      if (!call.writableFinished) await nextTurn();
      const leads = leadsByHeader.get(String(response.headers["coordd-leader"]));
      return { answer: decode(response.statusCode ?? 0, body) as T, sent, leads };
    } catch (error) {
      if (error instanceof RefusedError || signal?.aborted) throw error;
      this.#retire(url, agent);
      if (call.socket instanceof TLSSocket && call.socket.authorizationError) {
        throw new CertificateError(this.settings.explainUntrusted(messageOf(error)));
      }
      throw isCertificateAlert(error) ? new CertificateError(messageOf(error)) : error;
    } finally {
      cancelConnectTimeout?.();
      cancelTimeout();
      ignoreAbort();
    }
  }
}
