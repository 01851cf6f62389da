// Signing in and out.

import {authenticate, forgetLogin, signOut} from "./api.js";
import {label, typedLabel} from "./bytes.js";
import {ask, guardUnload, hasTypedAnswer} from "./dialog.js";
import {button, el, render} from "./dom.js";
import {hasDraft} from "./draft.js";
import {checkMember, redraw} from "./state.js";

// The sign-outs that the cluster has not confirmed. They are above the screen, or in the question for a user while that
// covers the screen.
const signOuts = el("div", {role: "alert"});
const showSignOuts = () => document.getElementById("sign-outs")?.append(signOuts);

/** @param {string} message */
const inParentheses = (message) => `(${message.replace(/\.$/, "")})`;

/**
 * Asks for a user until one has signed in, or the cluster needs none any more.
 * @param {string | undefined} before the user whose session has ended
 */
export async function askForUser(before) {
  forgetLogin();
  redraw();
  setTimeout(checkMember);

  await ask({
    title: "Sign in", action: "Sign in", danger: false, open: false,
    text: [before ? "Your session has ended. Sign in again to continue where you were." : "This cluster has users. You see and change what your user may.",
      signOuts, el("div", {id: "outage", role: "status"})],
    fields: {
      name: {label: "User", value: before && label(before), required: true, autocomplete: "username", autofocus: !before},
      password: {label: "Password", type: "password", autocomplete: "current-password", autofocus: Boolean(before)},
    },
    /** @param {{name: string, password: string}} answers */
    async run({name, password}) {
      if (before && before !== typedLabel(name)) await confirmOtherUser(before);
      await signIn(typedLabel(name), password);
    },
  });
  showSignOuts();
}

/**
 * Fails if there is unsaved text, unless the user gives it up. Another user does not get that text: it may contain a value
 * which that user may not read.
 * @param {string} author
 */
async function confirmOtherUser(author) {
  if (!hasDraft() && !hasTypedAnswer()) return;

  const agreed = await ask({
    title: `Discard what ${label(author)} has typed?`, action: "Discard", back: "Keep it", danger: true, run() {},
    text: "This tab has text that is not saved. Another user cannot take it over.",
  });
  if (!agreed) throw new Error(`The text is kept. Sign in as ${label(author)} to continue with it.`);
}

/**
 * @param {string} name
 * @param {string} password
 */
function signIn(name, password) {
  return authenticate(name, password).catch((error) => {
    if (/not enabled/.test(error.message)) return; // the cluster needs no users any more
    if (error.code !== 4 && error.code !== 14) throw error;
    checkMember();
    throw new Error(`Signing in needs a majority of the members, so try again when they answer ${inParentheses(error.message)}.`);
  });
}

/** Forgets the login at once, and shows the sign-out until the cluster has confirmed it. */
export function leave() {
  const endToken = signOut();
  const notice = el("div");
  signOuts.append(notice);
  showSignOuts();

  // Only this tab can repeat the sign-out, so the browser asks before it leaves the page.
  const pending = new AbortController();
  guardUnload(() => true, pending.signal);

  function finish() {
    pending.abort();
    notice.remove();
  }

  function attempt() {
    render(notice, el("p", {class: "summary"}, "Signing out…"));
    endToken().then(finish, warn);
  }

  /** @param {{code: number, message: string}} refusal */
  function warn({code, message}) {
    const isFinal = [3, 9, 16].includes(code); // this member cannot end the token, or no longer knows it
    if (isFinal) pending.abort();
    render(notice, el("p", {class: "summary bad"},
      `The sign-out is not complete. This tab has forgotten your login, but members may accept its token until that expires ${inParentheses(message)}. `,
      isFinal ? ["If somebody may have copied it, change your password. ", button("Dismiss", finish, "quiet")]
        : ["Keep this tab open, and repeat it when the member reaches a majority. ", button("Repeat the sign-out", attempt)]));
  }

  attempt();
}
