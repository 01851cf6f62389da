// The screen Space: what fills the store, and the limits of folders.

import {call} from "./api.js";
import {name} from "./bytes.js";
import {ask} from "./dialog.js";
import {button, cell, el, render, table} from "./dom.js";
import {readCount, readKey, readSize} from "./fields.js";
import {count, many, size} from "./format.js";
import {crumbs, firstKey, readable} from "./keys.js";
import {problems} from "./health.js";
import {findings} from "./problems.js";
import {link} from "./route.js";
import {begin, empty, followChanges, load} from "./state.js";
import {usage} from "./store.js";
import {term} from "./terms.js";

export const title = "Space";
export const letter = "s";

const mostRows = 200;
const total = ({bytes, history}) => bytes + history;

export function show(main, {place: prefix}) {
  const signal = begin(draw);
  const needs = readable(prefix, "space", signal);
  const used = load(() => Promise.all([usage({prefix, depth: 1}, signal), usage({prefix, limited: true}, signal)]), {needs});
  const change = (folder) => () => setLimit(folder, used.value?.[1].folders ?? []).then(used.reload);

  function draw() {
    render(main,
      el("div", {class: "title"}, el("h1", {}, title), button("Set a limit…", change({prefix}))),
      el("p", {class: "lead"}, "What fills the store. A limit keeps one folder from filling it for all."),
      findings(problems().filter(({area}) => area === "space")),
      el("div", {class: "bar"}, crumbs(prefix, (to) => link("space", to.prefix)), el("a", {href: link("keys", prefix)}, "Show these keys")),
      used.view(([sizes, {folders: limited}]) => [folders(sizes), limited.length > 0 && limits(limited, change)]));
  }

  followChanges();
  draw();
}

function folders({folders: [all, ...below], more}) {
  if (total(all) === 0) return all.prefix ? empty("No key begins like this, so it takes no room.") : firstKey("The store is empty, so nothing takes room.");
  const shown = below.sort((a, b) => total(b) - total(a)).slice(0, mostRows);
  const left = (what) => shown.reduce((rest, folder) => rest - folder[what], all[what]);
  const rest = {keys: left("keys"), bytes: left("bytes"), history: left("history")};
  const row = (folder, head) => el("tr", {}, el("th", {scope: "row"}, head),
    cell("Keys", count(folder.keys)), cell("Size", size(folder.bytes)), cell("History", size(folder.history)),
    cell("Share", bar(total(folder), total(all))));
  return [
    el("p", {class: "summary"}, `${many(all.keys, "key takes", "keys take")} ${size(all.bytes)}. `,
      all.history > 0 && `A compaction would free ${size(all.history)} more. `, more && "There are too many folders to compare them all."),
    table("cards sizes", ["Folder", "Keys", "Size", term("history", "History"), "Share"], [
      shown.map((folder) => row(folder, el("a", {class: "key", href: link("space", folder.prefix)}, el("bdi", {}, name(folder.prefix.slice(all.prefix.length), 100))))),
      total(rest) > 0 && row(rest, el("a", {href: link("keys", all.prefix)}, shown.length < below.length ? "All other keys" : "Keys without a folder"))]),
  ];
}

function bar(value, max) {
  const percent = `${Math.floor(100 * value / max)} %`;
  return el("span", {class: "share"}, el("meter", {max, value, "aria-label": percent}), el("span", {}, percent));
}

function limits(limited, change) {
  const use = (value, max, text) => max ? [`${text(value)} of ${text(max)}`, bar(value, max)] : el("span", {class: "note"}, "no limit");
  return [el("h2", {}, "Limits"), table("cards", ["Keys that begin with", "Keys", "Size", ""], limited.map((folder) => el("tr", {"data-key": folder.prefix},
    el("th", {scope: "row"}, el("a", {class: "key", href: link("space", folder.prefix)}, el("bdi", {}, name(folder.prefix, 100) || "anything"))),
    cell("Keys", use(folder.keys, folder.maxKeys, count)), cell("Size", use(folder.bytes, folder.maxBytes, size)),
    el("td", {class: "actions"}, button("Change…", change(folder), "quiet")))))];
}

const limitIn = (limited, prefix) => limited.find((folder) => folder.prefix === prefix) ?? {prefix, maxKeys: 0, maxBytes: 0};

// limitOf reads the limit of a prefix from the store.
const limitOf = async (prefix) => limitIn((await usage({prefix, limited: true})).folders, prefix);

function describeLimit({prefix, maxKeys, maxBytes}) {
  const limits = [maxKeys && many(maxKeys, "key"), maxBytes && `${size(maxBytes)} (${many(maxBytes, "byte")})`].filter(Boolean);
  return `${prefix ? `The keys that begin with ${name(prefix)}` : "All keys together"} have ${limits.length ? `a limit of ${limits.join(" and ")}` : "no limit"}.`;
}

// setLimit asks for a limit. seen has the limits that the screen shows: it replaces no other without showing it first.
const setLimit = ({prefix, maxKeys, maxBytes}, seen) => ask({
  title: "Limit a folder?", action: "Set the limit", danger: true,
  text: "Programs get an error for each write that would grow beyond the limit. Deletions and smaller values always pass. " +
    "0 removes a limit, and an empty field leaves it as it is.",
  fields: {
    prefix: {label: "Keys that begin with", value: name(prefix, Infinity), read: readKey},
    keys: {label: "Most keys", placeholder: maxKeys && count(maxKeys), read: readCount},
    bytes: {label: "Largest size, such as 100 MiB", placeholder: maxBytes && size(maxBytes), read: readSize},
  },
  run: async ({prefix = "", keys, bytes}, {change}) => {
    if (!keys && !bytes) throw new Error("Give a number of keys, a size, or both.");

    // The API has no condition for this write, so the page compares just before it.
    const [expected, present] = [limitIn(seen, prefix), await limitOf(prefix)];
    if (present.maxKeys !== expected.maxKeys || present.maxBytes !== expected.maxBytes) {
      seen = [present, ...seen];
      throw new Error(`Nothing was written, because the limit is not the one that you saw. ${describeLimit(present)} ` +
        "To replace that, press Set the limit again.");
    }

    const is = (wanted, now) => !wanted || Number(wanted) === now;
    return change({
      send: () => call("coord.v1/space/limit", {prefix: btoa(prefix), max_keys: keys, max_bytes: bytes}),
      check: () => limitOf(prefix).then(({maxKeys, maxBytes}) => is(keys, maxKeys) && is(bytes, maxBytes)),
      news: () => limitOf(prefix).then(describeLimit),
    });
  },
});
