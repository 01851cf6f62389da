// Calls of the member that serves the page, as JSON. The page needs no rights of its own:
// each call has those of the user who has signed in.

const member = new URL("../", document.baseURI);
const storageKey = "coordd-session"; // of the tab; it ends with it
const silenceMillis = 25_000; // a stream that says something every ten seconds is broken then
const probeMillis = 10_000;

let session = JSON.parse(sessionStorage.getItem(storageKey) ?? "null"); // {name, token}
let owner = session?.name; // whose data and text the tab may have. It outlasts the session, until a sign-out.
let signIn; // asks the user for name and password
let signingIn; // while it does: all calls wait for the same answer

// Refusal is why a call failed. Its code is gRPC's.
export class Refusal extends Error {
  constructor(code, message) {
    super(/revision has been compacted/.test(message) ? "This part of the history has been compacted. Choose a later revision."
      : message.replace(/^(rpc error: code = \w+ desc = )?(etcdserver: )?/, ""));
    this.code = code;
  }
}

export const user = () => session?.name;
export const lastUser = () => owner;
export const isOtherUser = (name) => Boolean(session) && session.name !== name;
export const isSigningIn = () => Boolean(signingIn);

// onSignIn sets what asks for a user. It returns once authenticate has succeeded.
export function onSignIn(ask) {
  signIn = ask;
}

export async function authenticate(name, password) {
  const response = await send("v3/auth/authenticate", {name, password}, AbortSignal.timeout(silenceMillis));
  if (!response.ok) throw await refusalOf(response);
  session = {name, token: (await response.json().catch(lost)).token};
  owner = name;
  sessionStorage.setItem(storageKey, JSON.stringify(session));
}

export function forgetLogin() {
  session = null;
  sessionStorage.removeItem(storageKey);
}

// signOut makes the tab forget its login at once. It returns a function that asks the members to end the token. That function
// fails unless the cluster has committed the end, and can then be called again.
export function signOut() {
  const ended = session;
  forgetLogin();
  owner = undefined;

  return async () => {
    const response = await send("console/sign-out", {}, AbortSignal.timeout(silenceMillis), ended);
    if (!response.ok) throw await refusalOf(response);
  };
}

// call returns the answer to one request.
export async function call(path, request = {}, signal) {
  return (await post(path, request, signal)).json().catch(lost);
}

// peek is call for what the page can do without. It asks nobody to sign in, and returns undefined after any problem.
export function peek(path, request = {}) {
  return send(path, request, AbortSignal.timeout(probeMillis)).then((response) => response.ok ? response.json() : undefined).catch(() => {});
}

// read returns a document that is served with GET. The stream of the screen asks for the first sign-in, but it outlives its
// token. So read asks when the session has ended.
export async function read(path, signal) {
  const asked = session;
  const headers = asked ? {Authorization: asked.token} : {};
  const ended = AbortSignal.any([signal, AbortSignal.timeout(probeMillis)]);
  const response = await fetch(new URL(path, member), {cache: "no-store", headers, signal: ended}).catch(lost);
  if (response.ok) return response.json().catch(lost);
  const refusal = await refusalOf(response);
  if (asked && needsUser(refusal)) signedIn(asked);
  throw refusal;
}

// first returns the first answer of a stream.
export async function first(path) {
  for await (const answer of stream(path, {})) return answer;
  throw new Refusal(14, "The member has ended the connection.");
}

// probe returns the member's status, which needs no user. Its state is "ready", "alone" without a majority, or "silent".
// If authentication has been disabled, the tab forgets its login.
export async function probe() {
  const asked = session;
  try {
    const response = await fetch(new URL("console/status", member), {cache: "no-store", signal: AbortSignal.timeout(probeMillis)});
    const status = await response.json().catch(() => ({}));
    if (status.auth_disabled && session === asked) forgetLogin();
    return {...status, state: response.status === 503 ? "alone" : response.status > 501 ? "silent" : "ready"};
  } catch {
    return {state: "silent"};
  }
}

// lost explains the error of a connection.
function lost(error) {
  throw error.name === "AbortError" ? error : new Refusal(14, "This member does not answer.");
}

// stream returns the answers to one request, until the loop that reads them ends.
export async function* stream(path, request, signal) {
  const reader = (await post(path, request, signal)).body.pipeThrough(new TextDecoderStream()).getReader();
  try {
    let rest = "";
    for (;;) {
      const {done, value} = await reader.read().catch(lost);
      if (done) return;
      const lines = (rest + value).split("\n");
      rest = lines.pop();
      for (const line of lines.filter(Boolean)) {
        const answer = JSON.parse(line);
        if (answer.error) throw new Refusal(answer.error.code, answer.error.message);
        const result = answer.result ?? answer;
        // A refused watch does not end its stream. One that begins too early has a compact_revision.
        if (result.canceled && !result.compact_revision) throw new Refusal(7, result.cancel_reason);
        yield result;
      }
    }
  } finally {
    reader.cancel().catch(() => {}); // it fails if the connection is lost already
  }
}

async function post(path, request, signal) {
  const sender = owner;
  for (;;) {
    const asked = session;
    const response = await send(path, request, signal);
    if (response.ok) return response;
    const refusal = await refusalOf(response);
    if (refusal.message === "permission denied") refusal.message += `; it needs ${neededFor(path)}`;
    if (!needsUser(refusal)) throw refusal;
    await signedIn(asked);
    if (sender && isOtherUser(sender)) throw new Refusal(10, "This was not done, because another user has signed in.");
  }
}

// neededFor says what permits a call, in the words of the screen Users.
function neededFor(path) {
  if (/\/(holds|places|lease)\//.test(path)) return "a role that may read and write all keys of the holder";
  if (/kv\/txn|recovery/.test(path)) return "a role that may read and write these keys";
  return /kv\/range|watch|history|getusage/.test(path) ? "a role that may read these keys" : "the role root";
}

// signedIn waits for a user after a call was refused with this session.
async function signedIn(refused) {
  if (session !== refused && !signingIn) return; // somebody has signed in since
  followed?.report(new Refusal(16, "Not signed in"));
  signingIn ??= signIn().finally(() => {
    signingIn = null;
    reconnect(); // the stream may have the rights of the last session
  });
  await signingIn;
}

function send(path, request, signal, login = session) {
  const headers = {"Content-Type": "application/json"};
  const body = [request].flat().map((part) => JSON.stringify(part)).join("\n"); // a stream may take several
  if (login) headers.Authorization = login.token;
  return fetch(new URL(path, member), {method: "POST", body, headers, signal}).catch(lost);
}

async function refusalOf(response) {
  const text = await response.text().catch(lost);
  try {
    const answer = JSON.parse(text);
    const {code, message} = answer.error ?? answer; // a stream wraps its error, also the first one
    return new Refusal(code, message);
  } catch {
    return new Refusal(response.status > 501 ? 14 : response.status === 404 ? 5 : 2, text || response.statusText); // a proxy may have lost the member
  }
}

function needsUser({code, message}) {
  return code === 16 || /user name is empty|invalid auth token|revision of auth store is old/.test(message);
}

let followed; // what the page follows: one stream at a time
let connection; // its AbortController while the page is visible

// follow gives all answers to a request to receive, and connects again when the stream breaks. It
// replaces what was followed before. report gets why a stream has ended. A hidden page has no stream.
export function follow({path, request, receive, report, speaks = false}) {
  followed = {path, request, receive, report, speaks};
  reconnect();
}

export function unfollow() {
  followed = null;
  connection?.abort();
}

function reconnect() {
  connection?.abort();
  if (!document.hidden && followed) connect(followed);
}

document.addEventListener("visibilitychange", reconnect);

async function connect(wanted) {
  const own = connection = new AbortController();
  for (let pause = 250; !own.signal.aborted; pause = Math.min(2 * pause, 4000)) {
    const once = new AbortController();
    const end = () => once.abort();
    own.signal.addEventListener("abort", end);
    let timer = wanted.speaks && setTimeout(end, silenceMillis);
    const asked = session;
    try {
      for await (const answer of stream(wanted.path, wanted.request, once.signal)) {
        if (own.signal.aborted) return;
        if (wanted.speaks) {
          clearTimeout(timer);
          timer = setTimeout(end, silenceMillis);
        }
        wanted.receive(answer);
        pause = 250;
      }
      if (!own.signal.aborted) wanted.report(new Refusal(14, "The member has ended the connection."));
    } catch (error) {
      if (own.signal.aborted) return;
      if (needsUser(error)) {
        await signedIn(asked);
        continue;
      }
      wanted.report(error instanceof Refusal ? error : new Refusal(14, "This member does not answer."));
    } finally {
      clearTimeout(timer);
      own.signal.removeEventListener("abort", end);
    }
    await new Promise((resolve) => setTimeout(resolve, pause));
  }
}
