// What the answers and failures of a member mean.

import { CertificateError, Code, isRefusal, messageOf, RefusedError, UnavailableError } from "./errors.js";

const refusals: readonly number[] = Object.values(Code);
const gatewayStatuses = [502, 503, 504];
const nameFields = ["name", "lock", "shared_lock", "semaphore", "election"];
/** This semaphore belongs to locksmith, and no prefix permits it. */
const startSlots = "starting";

/** A member does not know a call. Another one may, as during an upgrade. */
export class UnknownCallError extends Error {}

function parseObject(body: string): { code?: number; message?: unknown } | undefined {
  try {
    return body.trimStart().startsWith("{") ? JSON.parse(body) : undefined;
  } catch {
    return undefined;
  }
}

/** Returns the answer in a response. Any error but a `RefusedError` says that another member may do better. */
export function decode(status: number, body: string): unknown {
  const answer = parseObject(body);
  if (answer && status === 200) return answer;
  const code = answer?.code ?? 0;
  const message = String(answer?.message ?? `HTTP ${status}: ${JSON.stringify(body.slice(0, 100))}`);
  const overloaded = code === Code.resourceExhausted && message.includes("too many");
  if (overloaded || gatewayStatuses.includes(status)) throw new Error(message);
  if (code === Code.unimplemented || (status === 404 && (code !== Code.notFound || message === "Not Found"))) {
    throw new UnknownCallError(`it does not know this call (HTTP ${status}): it is etcd, or an older coordd`);
  }
  throw refusals.includes(code) ? new RefusedError(message, code) : new Error(message);
}

export const wantsLogin = (error: unknown): error is RefusedError =>
  error instanceof RefusedError &&
  (error.code === Code.unauthenticated || /(user name is empty|auth store is old)$/.test(error.message));

export const isWrongPassword = (error: unknown): boolean =>
  isRefusal(error, Code.invalidArgument) && messageOf(error).includes("authentication failed");

/** Reports whether a text is no fencing token of the name that it was verified for. */
export const isForeignToken = (error: unknown): boolean =>
  error instanceof RefusedError && /no token of that|malformed token/.test(error.message);

/** Reports whether a member does not accept the client's certificate. */
export const isCertificateAlert = (error: unknown): boolean =>
  /^ERR_SSL_.*ALERT_.*(CERTIFICATE|UNKNOWN_CA)/.test((error as NodeJS.ErrnoException).code ?? "");

/** Returns the error of a call that has had these failures, by member. */
export function unavailable(failures: ReadonlyMap<string, unknown>): UnavailableError {
  const reasons = [...failures].map(([member, error]) => `${member}: ${messageOf(error)}`);
  const lasting = [...failures.values()].every((error) => error instanceof CertificateError);
  return new (lasting ? CertificateError : UnavailableError)(`no member answers: ${reasons.join("; ")}`);
}

const shellWord = (text: string) => (/^[\w/.:,=@-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);

/** Adds the command that permits a request to its denial. */
export function withGrant(denial: RefusedError, request: object, user: string): RefusedError {
  const [field, name] = Object.entries(request).find(([key]) => nameFields.includes(key)) ?? [];
  if (field === undefined) return denial;
  const right = field === "semaphore" && name === startSlots ? "--locks" : `--lock-prefix ${shellWord(`${name}/`)}`;
  const command = `coordctl credentials grant ${shellWord(user || "USER")} ${right}`;
  return new RefusedError(`${denial.message}: an administrator permits this name with \`${command}\``, denial.code);
}
