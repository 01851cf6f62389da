// Questions to the user.

import {button, el, render} from "./dom.js";
import {recheck} from "./health.js";
import {say, unsay} from "./news.js";
import {write} from "./outcome.js";

const typingMillis = 300; // after the last key, a field says what it has understood
const newsMillis = 3000; // a question waits so long for the state after its change

const questions = new Set(); // on the screen: {title, box, hasDraft}

// hasTypedAnswer reports whether closeQuestions would discard typed text.
export const hasTypedAnswer = () => [...questions].some(({hasDraft}) => hasDraft());

export function closeQuestions() {
  for (const {box} of questions) box.close();
}

// ignoreSecondClick keeps the double click that has opened a question from answering it too.
function ignoreSecondClick(event) {
  if (event.detail < 2 || !event.target.closest("button")) return;
  event.preventDefault();
  event.stopPropagation();
}

// ask shows a question. It returns true once run has succeeded, and false if the user gives up. If run fails, the question
// stays and shows why. Without an action, there is only something to read. back names the button that gives up.
//
// If the same question is open already, ask returns false. That happens after a double click on a button that reads the
// store before it asks.
//
// The fields are inputs by name: {label, type, value, required, read}, or {label, options}. For read, see fields.js.
// run gets their values, and these tools:
//
//   signal    ends with the question
//   progress  shows a text
//   change    makes a change: {send, check, news}. See write in outcome.js, and tell
export function ask({title, text = /** @type {unknown} */ ([]), fields = {}, action, back = action ? "Cancel" : "Close", danger, run, open = true}) {
  if ([...questions].some((other) => other.title === title && other.box.open)) return Promise.resolve(false);

  const inputs = Object.entries(fields).map(([name, field]) => input(name, field));
  const progress = el("p", {role: "status"});
  const problem = el("p", {class: "problem", role: "alert"});
  const go = action && el("button", {class: danger ? "danger" : "primary"}, action);
  const cancel = open && button(back, () => box.close());
  const form = el("form", {method: "dialog"},
    el("h2", {}, title), [text].flat().map((part) => part && typeof part === "string" ? el("p", {}, part) : part),
    inputs.map(({element}) => element), progress, problem, el("div", {class: "actions"}, cancel, go));
  const box = el("dialog", {"aria-label": title}, form);
  const ended = new AbortController();
  const warn = (why) => {
    render(problem, why);
    render(cancel, "Close"); // that takes nothing back
  };
  const tools = {
    signal: ended.signal,
    progress: (news) => render(progress, news),
    async change({send, check, news}) {
      ended.signal.throwIfAborted();
      unsay();
      const answer = await write({title: title.replace(/\?$/, ""), warn, send, check});
      recheck();
      render(problem);
      if (news) await tell(news, answer);
      return answer;
    },
  };
  const hasDraft = () => open && inputs.some(({isEdited}) => isEdited());
  guardUnload(hasDraft, ended.signal);
  guardEscape(box, open, hasDraft, ended.signal);
  const question = {title, box, hasDraft};
  questions.add(question);
  box.addEventListener("click", ignoreSecondClick, {capture: true});
  document.body.append(box);
  box.showModal();
  const focused = document.activeElement;
  if (focused.type === "text") focused.selectionStart = focused.value.length; // a name goes on after its folder
  return new Promise((resolve) => {
    let done = false;
    form.onsubmit = async (event) => {
      event.preventDefault();
      if (go.disabled) return;
      go.disabled = true;
      render(problem);
      try {
        await run(Object.fromEntries(await Promise.all(inputs.map(({entry}) => entry()))), tools);
        done = true;
        box.close();
      } catch (error) {
        const why = error.code === 7 ? `Your user may not do this: ${error.message}.` : error.message;
        if (box.open) render(problem, why);
        else if (error.name !== "AbortError") say(why);
        go.disabled = false;
      }
    };
    box.onclose = () => {
      questions.delete(question);
      box.remove();
      ended.abort();
      resolve(done);
    };
  });
}

// confirmDiscard asks whether typed text may be lost. text says which.
export const confirmDiscard = (text) => ask({title: "Discard what you have typed?", text, action: "Discard", back: "Keep editing", danger: true, run() {}});

// guardUnload lets the browser ask before it reloads or closes the page while hasDraft returns true, until the signal ends.
export function guardUnload(hasDraft, signal) {
  addEventListener("beforeunload", (event) => {
    if (hasDraft()) event.preventDefault();
  }, {signal});
}

// guardEscape keeps Escape from closing a question that must be answered, and asks before it closes one with typed text.
function guardEscape(box, mayClose, hasDraft, signal) {
  box.oncancel = async (event) => {
    event.preventDefault();
    if (!mayClose || !event.cancelable) return;
    if (!hasDraft() || await confirmDiscard("Nothing in this form is kept if you close it.")) box.close();
  };

  // Left to the browser, a second Escape could not be refused, and would close the dialog below this one too.
  document.addEventListener("keydown", (event) => {
    const isOnTop = [...document.querySelectorAll("dialog[open]")].at(-1) === box;
    if (event.key === "Escape" && !event.isComposing && isOnTop) box.oncancel(event);
  }, {signal});
}

// input returns the element of a field, a function that returns its name and value, and one that reports whether the user has
// typed into it. If a field with read is empty, its value is undefined.
function input(name, {label, options, read, ...attributes}) {
  const control = options ? el("select", {name, ...attributes}, options.map((option) => el("option", {value: option}, option)))
    : el("input", {name, autocomplete: "off", spellcheck: "false", ...attributes});
  const echo = read && el("span", {class: "echo note", role: "status"});
  const show = (text, says) => text === control.value && render(echo, says);
  async function understand() {
    const text = control.value;
    const {value, says} = text === "" ? {} : await read(text).catch((error) => {
      show(text, el("span", {class: "bad"}, error.message));
      throw new Error(`${label.split(/[,;]/)[0]}: ${error.message}`);
    });
    show(text, says);
    return value;
  }
  let typing;
  control.oninput = read && (() => {
    clearTimeout(typing);
    typing = setTimeout(() => understand().catch(() => {}), typingMillis); // the field shows the error
  });
  const entry = async () => [name, read ? await understand() : control.files?.[0] ?? control.value];
  const isEdited = () => !options && !control.files && control.value !== "" && control.value !== control.defaultValue;
  return {element: el("label", {}, label, control, echo), entry, isEdited};
}

export const remarksOf = ({notes = [], warnings = []} = {}) => [...notes, ...warnings.map((text) => `Warning: ${text}.`)];

// tell says how things are after a change. news is a text, or a function that reads the store and returns one.
async function tell(news, answer) {
  if (typeof news === "string") return say(news);
  const unread = "That is done, but the state after it cannot be read now.";
  const told = news(answer).catch(() => unread).then((text) => say([text, ...remarksOf(answer)].join(" "), answer?.warnings?.length));
  await Promise.race([told, new Promise((resolve) => setTimeout(resolve, newsMillis))]);
}

// download collects the parts of a file, and gives it to the user when it is complete.
export async function download(name, parts) {
  let all = [];
  for await (const part of parts) {
    if (all.push(part) === 500) all = [new Blob(all)]; // the browser may put it on disk
  }
  const address = URL.createObjectURL(new Blob(all));
  el("a", {href: address, download: name}).click();
  setTimeout(() => URL.revokeObjectURL(address), 60_000);
}
