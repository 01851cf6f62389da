// Where the members are, and who the client is.

import { readFileSync } from "node:fs";
import { join } from "node:path";

/** How to reach a cluster. What is not given comes from the credentials folder. */
export interface Access {
  /** URLs of the members, by default http://127.0.0.1:2379. A string separates them by commas or white space. */
  endpoints?: string | readonly string[] | undefined;
  /**
   * A folder with the files endpoints, user, password and ca.pem. It is read again for each connection and login.
   * Without `endpoints`, `user` and `tls`, the default is the environment variable COORDD_CREDENTIALS.
   */
  credentials?: string | undefined;
  user?: string | undefined;
  password?: string | undefined;
  /** The content of PEM files: the CA of the members, and a certificate if they require one. */
  tls?: { ca?: string | Uint8Array; cert?: string | Uint8Array; key?: string | Uint8Array } | undefined;
}

export type TLSFiles = Record<"ca" | "cert" | "key", string | Uint8Array | undefined>;

/** Adds the environment's credentials, unless the caller has chosen a cluster or a user. */
export function withEnvironment(access: Access): Access {
  const chosen = access.endpoints ?? access.credentials ?? access.user ?? access.tls;
  return chosen === undefined ? { ...access, credentials: process.env.COORDD_CREDENTIALS || undefined } : access;
}

function readFile({ credentials }: Access, name: string): string | undefined {
  return credentials === undefined ? undefined : readFileSync(join(credentials, name), "utf8").replace(/[\r\n]+$/, "");
}

export function readUrls(access: Access): URL[] {
  const { endpoints = readFile(access, "endpoints") ?? "127.0.0.1:2379", credentials, tls } = access;
  const scheme = tls || credentials ? "https://" : "http://";
  const words = String(endpoints).match(/[^\s,]+/g) ?? [];
  const urls = words.map((word) => new URL(word.includes("://") ? word : scheme + word));
  if (urls.length === 0 || urls.some((url) => !/^https?:$/.test(url.protocol) || url.username)) {
    throw new TypeError("endpoints must be URLs without a user, such as https://10.0.0.1:2379");
  }
  if (tls && urls.some((url) => url.protocol === "http:")) {
    throw new TypeError("with tls, endpoints must begin with https://");
  }
  return urls;
}

export function readLogin(access: Access): { name: string | undefined; password: string | undefined } {
  const { user = readFile(access, "user"), password = readFile(access, "password") } = access;
  return { name: user, password };
}

export function readTLS(access: Access): TLSFiles {
  const { ca = readFile(access, "ca.pem"), cert, key } = access.tls ?? {};
  return { ca, cert, key };
}
