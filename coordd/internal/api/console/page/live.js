// The screen Live: changes below a prefix as they happen.

import {name, preview, typed} from "./bytes.js";
import {button, el, render} from "./dom.js";
import {count, moment} from "./format.js";
import {go, link} from "./route.js";
import {begin, empty, listen, mute, quotedBytes, toRead} from "./state.js";
import {within} from "./store.js";
import {term} from "./terms.js";

export const title = "Live";
export const letter = "v";

const mostRows = 300;

export function show(main, {place: prefix}) {
  const rows = el("tbody");
  let paused = false;
  let seen = 0; // changes since the screen was opened
  let watches = 0; // that have begun: changes between two of them are not seen
  let waiting = []; // rows for the next frame
  let changes; // the stream

  function start() {
    const {key, end} = within(prefix);
    changes = listen({
      path: "v3/watch",
      request: {create_request: {key: btoa(key), range_end: btoa(end)}},
      needs: () => toRead(prefix),
      receive: (answer) => {
        if (answer.created) waiting.push(divider(watches++ === 0 ? "Waiting for changes" : "Changes before this line may be missing"));
        for (const event of answer.events ?? []) {
          seen++;
          waiting.push(row(event));
        }
        waiting = waiting.slice(-mostRows);
        requestAnimationFrame(flush);
      },
    });
  }

  function flush() {
    if (waiting.length === 0) return;
    rows.prepend(...waiting.reverse());
    waiting = [];
    while (rows.children.length > mostRows) rows.lastChild.remove();
    draw();
  }

  function pause() {
    paused = !paused;
    if (paused) mute();
    else start();
    draw();
  }

  function search(event) {
    event.preventDefault();
    go(link("live", typed(event.target.prefix.value)));
  }

  const head = el("div", {class: "stack"});
  const foot = el("div", {class: "stack"});
  const list = el("div", {class: "scroll"}, el("table", {class: "events"},
    el("thead", {}, el("tr", {}, el("th", {class: "wide"}, "Time"), el("th", {}, "What"), el("th", {}, "Key"), el("th", {}, "Value"),
      el("th", {class: "number wide"}, term("revision", "Revision")))),
    rows));
  function draw() {
    const instead = changes.view(() => null);
    list.hidden = Boolean(instead);
    render(head,
      el("h1", {}, title),
      el("p", {class: "lead"}, "Every change of a key, as it happens."),
      el("form", {class: "bar", onsubmit: search},
        el("input", {class: "grow", type: "search", name: "prefix", "data-key": prefix, value: name(prefix, Infinity), placeholder: "Keys that begin with…",
          "aria-label": "Keys that begin with", autocomplete: "off", spellcheck: "false"}),
        el("button", {}, "Watch"),
        button(paused ? "Resume" : "Pause", pause, "primary"),
        el("span", {class: "note", role: "status"}, paused ? "Paused. Resume continues with the present." : `${count(seen)} changes seen`,
          seen > mostRows && `, the last ${mostRows} shown`)),
      instead);
    render(foot, !instead && !paused && seen === 0 && empty("No key has changed while this screen was watching. Write one, and it appears here:",
      `coordctl put ${quotedBytes(`${prefix}greeting`)} hello`));
  }

  begin(draw);
  start();
  draw();
  main.replaceChildren(head, list, foot);
}

function divider(text) {
  return el("tr", {class: "divider"}, el("td", {colspan: 5}, `${moment()} · ${text}`));
}

function row({type, kv}) {
  const [what, kind] = type === "DELETE" ? ["deleted", "bad"] : kv.version === "1" ? ["created", "good"] : ["changed", ""];
  const key = atob(kv.key);
  const folder = key.slice(0, key.lastIndexOf("/") + 1);
  return el("tr", {},
    el("td", {class: "note wide"}, moment()),
    el("td", {}, el("span", {class: `tag ${kind}`}, what)),
    el("td", {class: "key"}, el("a", {href: link("keys", folder, {key})}, el("bdi", {}, name(key)))),
    el("td", {class: "preview"}, el("bdi", {}, preview(atob(kv.value ?? ""), 200))),
    el("td", {class: "number wide"}, count(kv.mod_revision)));
}
