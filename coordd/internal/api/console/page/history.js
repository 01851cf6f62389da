// The slider over revisions, and the difference between two of them.

import {name} from "./bytes.js";
import {button, el} from "./dom.js";
import {readCount} from "./fields.js";
import {count, exactly} from "./format.js";
import {say} from "./news.js";
import {restore} from "./restore.js";
import {go} from "./route.js";
import {empty, load, redraw} from "./state.js";
import {before, changes, newestRevision, next, oldest, range, timeOf, within} from "./store.js";
import {term} from "./terms.js";

let first = 1; // the oldest revision that can be read, as far as the page has seen
const dates = new Map(); // by revision, as text; empty while the page asks
let moving; // the timer of a slider that is dragged

// scope is what the history is about: the chosen key, or all keys that begin with the prefix.
const scope = ({prefix, key}) => key ? {key} : within(prefix);

export const oldestRevision = () => first;

// followCompactions keeps oldestRevision current while this address is shown.
export const followCompactions = (at, signal) => load(async () => first = await oldest(scope(at), signal, first));

// slider chooses a revision. Its arrows go to the changes of what is shown.
export function slider(at, address, signal) {
  const last = newestRevision();
  const shown = at.revision || last;
  const isKnown = at.revision > 0 || last > 1; // the page has seen no revision before its first read
  const move = (revision) => go(address({revision: revision >= last ? 0 : revision}));
  const step = (find) => async () => {
    try {
      const found = shown < first ? first : await find(scope(at), shown, signal);
      if (found >= first) move(found);
      else if (find === next) say("This is the newest state.");
      else say(first > 1 ? `There is no earlier state: the history before revision ${count(first)} has been compacted.` : "There is no earlier state.");
    } catch (error) {
      if (!signal.aborted) say(error.message);
    }
  };
  const drag = ({target: {value}}) => {
    clearTimeout(moving);
    moving = setTimeout(move, 60, Number(value));
  };
  if (at.revision && !dates.has(shown)) {
    dates.set(shown, "");
    timeOf(shown, signal).then((millis) => {
      if (millis) dates.set(shown, `, ${exactly(millis)}`);
      else dates.delete(shown);
      if (millis) redraw();
    }, () => dates.delete(shown));
  }
  return el("div", {class: at.revision ? "history past" : "history"},
    el("button", {type: "button", onclick: step(before), title: "The state before the last change", "aria-label": "Earlier change"}, "‹"),
    el("input", {type: "range", min: first, max: Math.max(last, shown), value: shown, oninput: drag, "aria-label": "Revision"}),
    el("button", {type: "button", onclick: step(next), disabled: !at.revision, title: "The state after the next change", "aria-label": "Later change"}, "›"),
    el("span", {class: "moment"}, at.revision ? "As it was at " : "Now", isKnown && [!at.revision && ", ", term("revision"), ` ${count(shown)}`],
      at.revision > 0 && dates.get(shown)),
    at.revision > 0 && el("a", {href: address({revision: 0, other: 0})}, "Back to now"));
}

// differences is the list of keys that differ between the chosen revision and another one, or now.
export function differences(at, address, signal, needs) {
  const where = within(at.prefix);
  const differing = load(async () => {
    const to = at.other || await present(where, signal);
    return {to, keys: await changes(where, Math.min(at.revision, to), Math.max(at.revision, to), signal)};
  }, {needs});

  const compare = async (event) => {
    event.preventDefault();
    const text = event.target.other.value;
    try {
      const other = text && Number((await readCount(text)).value);
      go(address(other && other < at.revision ? {revision: other, other: at.revision} : {other})); // the earlier one first
    } catch (error) {
      say(error.message);
    }
  };

  const writeBack = async (seen) => await restore(where, at.revision, seen, signal) && go(address({revision: 0, view: ""}));

  function view() {
    const head = el("form", {class: "bar", onsubmit: compare},
      el("span", {}, "Compared with"),
      el("input", {name: "other", class: "short", "data-key": at.other, value: at.other || "", placeholder: "now", "aria-label": "Other revision"}),
      el("button", {}, "Compare"),
      !at.other && (differing.problem || differing.value?.keys.length > 0) && // also if there are too many to list
        button("Restore all…", () => writeBack(differing.problem ? 0 : differing.value.to), "danger"));
    return [head, differing.view(({keys}) => keys.length === 0 ? empty("Nothing here differs between these revisions.") : el("table", {class: "keys"},
      el("thead", {}, el("tr", {}, el("th", {}, "Name"), el("th", {}, "Since then"), el("th", {class: "number"}, term("revision", "Changed at")))),
      el("tbody", {}, keys.map((change) => row(change, at, address)))))];
  }

  return {view};
}

async function present({key}, signal) {
  return (await range({key, count_only: true}, signal)).revision;
}

function row({key, old, now}, at, address) {
  const [text, kind] = !old ? ["created", "good"] : !now ? ["deleted", "bad"] : ["changed", ""];
  return el("tr", {class: key === at.key && "chosen", "data-key": key},
    el("th", {scope: "row"}, el("a", {href: address({key})}, el("bdi", {}, name(key.slice(at.prefix.length) || key, 100)))),
    el("td", {}, el("span", {class: `tag ${kind}`}, text)),
    el("td", {class: "number"}, now && count(now.changed)));
}
