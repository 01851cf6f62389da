// Questions to the user, and short news.

import {button, el, render} from "./dom.js";

// ask shows a question. The fields are inputs by name: {label, type, value, required}, or {label, options}. It returns
// true once run has succeeded with their values, and false if the user gives up. If run fails, the question stays and
// shows why. run also gets a signal that ends with the question, and a function that shows its progress. Without an
// action, there is only something to read.
export function ask({title, text = [], fields = {}, action, danger, run, open = true}) {
  const inputs = Object.entries(fields).map(([name, {label, options, ...attributes}]) => el("label", {}, label,
    options ? el("select", {name, ...attributes}, options.map((option) => el("option", {value: option}, option)))
      : el("input", {name, autocomplete: "off", spellcheck: "false", ...attributes})));
  const progress = el("p", {role: "status"});
  const problem = el("p", {class: "problem", role: "alert"});
  const go = action && el("button", {class: danger ? "danger" : "primary"}, action);
  const cancel = open && button(action ? "Cancel" : "Close", () => box.close());
  const form = el("form", {method: "dialog"},
    el("h2", {id: "question"}, title), [text].flat().map((part) => part && typeof part === "string" ? el("p", {}, part) : part),
    inputs, progress, problem, el("div", {class: "actions"}, cancel, go));
  const box = el("dialog", {"aria-labelledby": "question"}, form);
  const ended = new AbortController();
  document.body.append(box);
  box.showModal();
  return new Promise((resolve) => {
    let done = false;
    form.onsubmit = async (event) => {
      event.preventDefault();
      go.disabled = true;
      render(problem);
      try {
        await run(Object.fromEntries(new FormData(form)), ended.signal, (news) => render(progress, news));
        done = true;
        box.close();
      } catch (error) {
        render(problem, error.code === 7 ? `Your user may not do this: ${error.message}.` : error.message);
        go.disabled = false;
      }
    };
    box.oncancel = (event) => {
      if (!open) event.preventDefault();
    };
    box.onclose = () => {
      box.remove();
      ended.abort();
      resolve(done);
    };
  });
}

let timer;

// say shows short news at the edge of the screen.
export function say(text) {
  const notice = document.getElementById("notice");
  render(notice, el("p", {}, text));
  clearTimeout(timer);
  timer = setTimeout(() => render(notice), 6000);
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
