// What a client's options and its folder of credentials say together.

import { X509Certificate } from "node:crypto";
import { resolve } from "node:path";
import { type ConnectionOptions, checkServerIdentity, type PeerCertificate } from "node:tls";
import type { Access } from "./access.js";
import { type CAs, Certificate, File, parseCAs, parseEndpoints, parsePasswords, parseUser } from "./folder.js";

/** Every member with a secret has this name, so it also works through tunnels and load balancers. */
const serverName = "coordd";

/** Accepts a certificate for `serverName`, or for the host of the endpoint. Node has checked its CA before. */
function checkMember(url: URL, certificate: PeerCertificate): Error | undefined {
  if (new X509Certificate(certificate.raw).checkHost(serverName, { subject: "never" })) return undefined;
  return checkServerIdentity(url.hostname.replace(/[[\]]/g, ""), certificate);
}

/** Only "coordd/testing" adds to it. */
const redirects: URL[] = [];

/** Sends the existing clients of the environment's cluster to a test server, without a login. */
export function redirectDefaultClients(endpoint: string): void {
  redirects.push(new URL(endpoint));
}

/** Reports whether a client leaves the choice of its cluster to the environment. */
function isDefault({ endpoints, user, tls, credentials }: Access): boolean {
  if ((endpoints ?? user ?? tls) !== undefined) return false;
  const variable = process.env.COORDD_CREDENTIALS;
  return credentials && variable ? resolve(credentials) === resolve(variable) : !credentials;
}

/** What the options leave out comes from the folder, which is read for each use. */
export class Settings {
  readonly #given: Access;
  readonly #isDefault: boolean;
  readonly #earlierRedirects = redirects.length;
  readonly #urls: File<URL[]> | URL[];
  readonly #user: File<string> | undefined;
  readonly #passwords: File<string[]> | undefined;
  readonly #cas: File<CAs> | undefined;
  readonly #certificate: Certificate | undefined;

  /** Checks the options and the files. */
  constructor(given: Access) {
    const { credentials, endpoints, user, password, tls } = given;
    const file = <T>(name: string, parse: (text: string) => T) =>
      credentials ? new File(resolve(credentials, name), parse) : undefined;
    this.#given = given;
    this.#isDefault = isDefault(given);
    if (user === undefined) this.#user = file("user", parseUser);
    if (password === undefined) this.#passwords = file("password", parsePasswords);
    if (!tls?.ca?.length) this.#cas = file("ca.pem", parseCAs);
    if (credentials && !tls?.cert) this.#certificate = Certificate.of(credentials);

    let allowHttp = !tls && !(credentials && this.user());
    const urls = endpoints === undefined ? file("endpoints", (text) => parseEndpoints(text, allowHttp)) : undefined;
    this.#urls = urls ?? parseGiven(given, allowHttp);
    const protocols = this.urls().map((url) => url.protocol);
    allowHttp = protocols.includes("http:");
    if (allowHttp) this.#user = undefined; // A user that the folder gets later would log in without TLS.

    if (this.user()) this.passwords();
    if (protocols.includes("https:")) this.tls();
  }

  urls(): URL[] {
    const testServer = this.#redirect();
    if (testServer) return [testServer];
    return this.#urls instanceof File ? this.#urls.value() : this.#urls;
  }

  /** Returns the name, or "" for a client that does not log in. */
  user(): string {
    if (this.#redirect()) return "";
    return this.#user?.value() ?? this.#given.user ?? "";
  }

  /** Reports whether the password comes from the folder, where it can change. */
  followsPassword(): boolean {
    return this.#passwords !== undefined;
  }

  /** Returns the passwords to try, in order. */
  passwords(): string[] {
    return this.#passwords?.value() ?? [this.#given.password ?? ""];
  }

  tls(): ConnectionOptions {
    const { ca, cert, key } = { ...this.#given.tls, ...this.#certificate?.value() } as ConnectionOptions;
    if (!this.#cas) return { ca, cert, key };
    const { pem, hasSecret } = this.#cas.value();
    return {
      ca: pem,
      cert,
      key,
      ...(hasSecret && { servername: serverName }), // A member that also has --cert-file chooses by this name.
      rejectUnauthorized: true, // Otherwise NODE_TLS_REJECT_UNAUTHORIZED=0 would give the password to any server.
    };
  }

  /** Returns the options that check the name in the certificate of a member. */
  identityCheck(url: URL): Pick<ConnectionOptions, "checkServerIdentity"> {
    return this.#cas ? { checkServerIdentity: (_, certificate) => checkMember(url, certificate) } : {};
  }

  /** Explains why the certificate of a member is not accepted. */
  explainUntrusted(cause: string): string {
    if (!this.#cas) return cause;
    const advice = "it belongs to another cluster, or the secret has changed and the directory needs the new ca.pem";
    return `${this.#cas.path} does not accept its certificate (${cause}): ${advice}`;
  }

  /** Returns the test server that has replaced the cluster, if one has. */
  #redirect(): URL | undefined {
    return this.#isDefault && redirects.length > this.#earlierRedirects ? redirects.at(-1) : undefined;
  }
}

function parseGiven({ endpoints = "127.0.0.1:2379", credentials, tls }: Access, allowHttp: boolean): URL[] {
  const scheme = tls || credentials ? "https://" : "http://";
  const words = String(endpoints).match(/[^\s,]+/g) ?? [];
  const urls = words.map((word) => new URL(word.includes("://") ? word : scheme + word));
  if (urls.length === 0 || urls.some((url) => !/^https?:$/.test(url.protocol) || url.username)) {
    throw new TypeError("endpoints must be URLs without a user, such as https://10.0.0.1:2379");
  }
  if (!allowHttp && urls.some((url) => url.protocol === "http:")) {
    throw new TypeError(`with ${tls ? "tls" : "credentials"}, endpoints must begin with https://`);
  }
  return urls;
}
