// Single requests to a member: JSON over HTTP, with or without TLS.

import * as http from "node:http";
import * as https from "node:https";
import { setImmediate as nextTurn } from "node:timers/promises";
import { TLSSocket } from "node:tls";
import { type Access, readTLS } from "./access.js";
import { CertificateError, Code, messageOf, RefusedError } from "./errors.js";
import { onAbort } from "./signals.js";
import { now, onIOTimeout } from "./time.js";

const refusals: readonly number[] = Object.values(Code);
const maxAnswerBytes = 8 << 20;
const agentOptions = { keepAlive: true, maxFreeSockets: 32 };
/** A handshake takes the CPU time of many requests. Too many in one turn of the event loop would delay the renewals. */
const connectsPerTurn = 2;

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
}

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

/** Reports whether a request has failed because one side does not accept the other's certificate. */
function failedByCertificate({ socket }: http.ClientRequest, error: unknown): boolean {
  if (socket instanceof TLSSocket && socket.authorizationError) return true;
  return /^ERR_SSL_.*ALERT_.*(CERTIFICATE|UNKNOWN_CA)/.test((error as NodeJS.ErrnoException).code ?? "");
}

/** A pool of connections. Idle ones do not keep the process alive. */
export class Connections {
  readonly #agents = new Map<string, http.Agent>(); // by member
  #connects = 0; // in this turn of the event loop

  constructor(private readonly access: Access) {}

  async post<T>(path: string, request: object, options: PostOptions): Promise<Reply<T>> {
    const { url, signal } = options;
    const agent = this.#agents.get(url.origin) ?? new (url.protocol === "https:" ? https : http).Agent(agentOptions);
    this.#agents.set(url.origin, agent);
    for (;;) {
      signal?.throwIfAborted();
      const hasIdle = Object.keys(agent.freeSockets).length > 0;
      if (hasIdle || this.#takeConnect()) return this.#send(agent, path, JSON.stringify(request), options);
      await nextTurn();
    }
  }

  close(): void {
    for (const agent of this.#agents.values()) agent.destroy();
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
      ...(secure && (readTLS(this.access) as https.RequestOptions)),
    });
    // The request is sent after the handshake, so that a slow handshake does not shorten a lease.
    let sent = 0;
    const send = () => {
      sent = now();
      call.end(json);
    };
    if (secure && !call.reusedSocket) call.once("socket", (socket) => socket.once("secureConnect", send));
    else send();
    const cancelTimeout = onIOTimeout(timeoutMs, () => call.destroy(new Error("timed out")));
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
      return { answer: decode(response.statusCode, body) as T, sent };
    } catch (error) {
      throw !(error instanceof RefusedError) && failedByCertificate(call, error)
        ? new CertificateError(messageOf(error))
        : error;
    } finally {
      cancelTimeout();
      ignoreAbort();
    }
  }
}
