// Where the members are, and who the client is.

/** How to reach a cluster. What is not given comes from the credentials directory. */
export interface Access {
  /** URLs of the members, by default http://127.0.0.1:2379. A string separates them by commas or white space. */
  endpoints?: string | readonly string[] | undefined;
  /**
   * A directory with the files endpoints, user, password and ca.pem, and optionally tls.crt and tls.key.
   * It is read again for each connection and login.
   * Without `endpoints`, `user` and `tls`, the default is the environment variable COORDD_CREDENTIALS.
   *
   * docs/reference/credentials-folder.md of coordd describes the files, and how long a waiter waits for a changed
   * password. The constructor throws if one is missing or malformed. For the user's permissions, see
   * docs/guides/access.md.
   */
  credentials?: string | undefined;
  user?: string | undefined;
  password?: string | undefined;
  /** The content of PEM files: the CA of the members, and a certificate if they require one. */
  tls?: { ca?: string | Uint8Array; cert?: string | Uint8Array; key?: string | Uint8Array } | undefined;
}

/** Adds the environment's credentials, unless the caller has chosen a cluster or a user. */
export function withEnvironment(access: Access): Access {
  const chosen = access.endpoints ?? (access.credentials || undefined) ?? access.user ?? access.tls;
  return chosen === undefined ? { ...access, credentials: process.env.COORDD_CREDENTIALS || undefined } : access;
}
