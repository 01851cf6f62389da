// The screen Keys: what is in the store, now or at an earlier revision.

import {call, user} from "./api.js";
import {name, preview, toText, typed} from "./bytes.js";
import {ask} from "./dialog.js";
import {button, el, render, table} from "./dom.js";
import {readKey} from "./fields.js";
import {exportFolder, importFile} from "./files.js";
import {count, many, size} from "./format.js";
import * as history from "./history.js";
import {detail} from "./key.js";
import {deletePrefix} from "./prefix.js";
import {go, link} from "./route.js";
import {begin, empty, followChanges, load, redraw, toRead} from "./state.js";
import {folders, get, lastChanges, list, newestRevision, previews, range, scan, usage, within} from "./store.js";
import {term} from "./terms.js";

export const title = "Keys";
export const letter = "k";

let kept; // the list that was shown last: it stays while a key is opened and closed

// show draws the screen for one address.
export function show(main, {place: prefix, options}) {
  const signal = begin(draw);
  const at = {prefix, key: options.key, revision: Number(options.revision ?? 0), other: Number(options.other ?? 0), find: options.find,
    flat: options.view === "list", differ: options.view === "changes" && options.revision > 0, edit: options.edit === "1"};
  const address = (change) => link("keys", change.prefix ?? prefix, {...options, edit: "", ...change});
  const stays = main.childElementCount > 0; // main is empty for another user
  const keys = (at.find ? search : at.differ ? history.differences : listing)(at, address, signal, readable(prefix, "keys", signal), stays);
  const changed = () => keys.reload?.();
  const one = at.key && detail(at, address, signal, changed);
  const showsPrefix = prefix !== "" && !at.revision && !at.find; // not the whole store, the past, or only the hits of a search

  function draw() {
    render(main,
      el("div", {class: "title"}, el("h1", {}, title), el("div", {class: "actions"},
        showsPrefix && button("Delete these keys…", () => deletePrefix(prefix).then(changed), "danger"),
        button("Export…", () => exportFolder(at)), button("Import…", () => importFile(changed)), button("New key…", create))),
      el("p", {class: "lead"}, "The data that programs keep in this cluster. A “/” in a name makes a folder."),
      el("div", {class: "bar"}, crumbs(prefix, address),
        field({name: "prefix", "data-key": prefix}, "Go to keys that begin with", (bytes) => go(address({prefix: bytes, key: "", find: ""}))),
        field({name: "find", type: "search", "data-key": at.find ?? ""}, "Search names and values", find, at.find), choice(at, address)),
      history.slider(at, address, signal),
      el("div", {class: at.key ? "split" : ""}, el("section", {class: "stack", "aria-label": "Keys"}, keys.view()), one && one.view()));
  }

  function find(word) {
    if (word && word === at.find) keys.again();
    else go(address({find: word, key: ""}));
  }

  function create() {
    return ask({
      title: "New key", action: "Continue", fields: {key: {label: "Name", value: name(prefix, Infinity), required: true, read: readKey}},
      run: ({key}) => go(address({key, revision: 0, view: at.flat ? "list" : "", edit: 1})),
    });
  }

  history.followCompactions(at, signal);
  followChanges();
  draw();
}

// field is an input that gives its bytes to enter.
function field(attributes, label, enter, value) {
  const onsubmit = (event) => {
    event.preventDefault();
    enter(typed(event.target[0].value));
  };
  return el("form", {class: "field", onsubmit},
    el("input", {...attributes, value: value && name(value, Infinity), placeholder: `${label}…`, "aria-label": label, autocomplete: "off", spellcheck: "false"}));
}

// listing is the list of the keys and folders. It loads their names, and then what is known of them beside.
function listing(at, address, signal, needs, stays) {
  const id = JSON.stringify([at.prefix, at.flat, at.revision]);
  const own = kept = {id, pages: 1, ...stays && kept?.id === id && {pages: kept.pages, page: kept.piece.value}};

  async function read(old, show) {
    const page = {entries: [], values: new Map(), sizes: new Map()};
    for (let n = 0; n < own.pages && page.next !== null; n++) {
      const part = await (at.flat ? list : folders)({prefix: at.prefix, from: page.next, revision: at.revision}, signal);
      page.entries.push(...part.entries);
      page.next = part.next;
    }
    if (!old) show({...page, values: new Map()});
    if (page.entries.some(({folder}) => folder) && !at.revision) {
      page.sizes = new Map((await usage({prefix: at.prefix, depth: 1}, signal)).folders.map((folder) => [folder.prefix, folder]));
    }
    const known = new Map(old?.complete && old.entries.map(({key, changed}) => [key, changed]) || []);
    const isKnown = ({key, changed}) => known.get(key) === changed;
    for (const {key} of page.entries.filter(isKnown)) page.values.set(key, old?.values.get(key));
    for (const keys of runs(page.entries.map((entry) => isKnown(entry) ? {} : entry))) {
      for await (const {key, value} of previews(keys, at.revision, signal)) {
        page.values.set(key, preview(value, 120));
      }
    }
    return {...page, complete: true};
  }

  const {view, reload} = own.piece = load(read, {needs, value: own.page});
  const more = () => {
    own.pages++;
    reload();
  };
  return {reload, view: () => view((page) => listView(page, at, address, more))};
}

// runs returns the keys that have no folder between them.
function runs(entries) {
  const found = [[]];
  for (const {key} of entries) {
    if (key) found.at(-1).push(key);
    else if (found.at(-1).length > 0) found.push([]);
  }
  return found.filter((keys) => keys.length > 0);
}

// crumbs leads to the folders above.
export function crumbs(prefix, address) {
  const parts = [el("a", {href: address({prefix: "", key: ""})}, "All keys")];
  for (let end = prefix.indexOf("/", 1); end > 0; end = prefix.indexOf("/", end + 1)) {
    const start = prefix.lastIndexOf("/", end - 1) + 1;
    const folder = prefix.slice(start === 1 ? 0 : start, end + 1);
    parts.push(el("a", {href: address({prefix: prefix.slice(0, end + 1), key: ""})}, el("bdi", {}, name(folder))));
  }
  const rest = prefix.slice(prefix.lastIndexOf("/") + 1);
  if (rest) parts.push(el("bdi", {}, `${name(rest)}…`));
  return el("nav", {class: "crumbs", "aria-label": "Folders above"}, parts);
}

function choice({flat, differ, revision, find}, address) {
  const views = [["", "Folders", !flat && !differ], ["list", "List", flat], revision > 0 && ["changes", "Changes", differ]];
  return el("div", {class: "choice", role: "group", "aria-label": "Show keys as"}, views.filter(Boolean).map(([view, text, chosen]) =>
    el("a", {href: address({view, find: ""}), "aria-current": chosen && !find && "true"}, text)));
}

function listView(page, at, address, more) {
  if (page.entries.length === 0) return nothing(at);
  return [
    el("table", {class: "keys"},
      el("thead", {}, el("tr", {}, el("th", {}, "Name"), el("th", {}, "Value"),
        el("th", {class: "number wide"}, term("revision", "Changed at")), el("th", {class: "wide"}, term("lease", "Lease")))),
      el("tbody", {}, page.entries.map((entry) => entry.folder ? folderRow(entry, page, at, address) : keyRow(entry, page, at, address)))),
    page.next && button("Show more", more, "more"),
  ];
}

function folderRow({folder}, page, {prefix}, address) {
  const taken = page.sizes.get(folder);
  const all = page.sizes.get(prefix);
  return el("tr", {"data-key": `folder ${folder}`},
    el("th", {scope: "row"}, el("a", {class: "folder", href: address({prefix: folder, key: ""})}, el("bdi", {}, name(folder.slice(prefix.length), 100)))),
    el("td", {class: "note"}, taken && [many(taken.keys, "key"), `, ${size(taken.bytes)}`,
      taken.history > 0 && [" and ", term("history", `${size(taken.history)} of history`)],
      el("meter", {min: 0, max: all.bytes + all.history, value: taken.bytes + taken.history, "aria-label": "Share of what is shown here"})]),
    el("td", {class: "wide"}), el("td", {class: "wide"})); // with a colspan, these columns would take room even where they are hidden
}

function keyRow({key, changed, lease}, page, at, address) {
  const short = at.flat ? key : key.slice(at.prefix.length);
  return el("tr", {class: key === at.key && "chosen", "data-key": key},
    el("th", {scope: "row"}, el("a", {href: address({key}), "aria-current": key === at.key && "true"}, el("bdi", {}, name(short || key, 100)))),
    el("td", {class: "preview"}, previewOf(page.values.get(key), page.complete)),
    el("td", {class: "number wide"}, count(changed)),
    el("td", {class: "wide"}, lease !== "0" && el("span", {class: "tag"}, "lease")));
}

// previewOf tells a value that the page has not read from an empty one.
function previewOf(value, isComplete) {
  if (value === undefined) return el("i", {}, isComplete ? "not loaded: open the key" : "…");
  return value === "" ? el("i", {}, "empty") : el("bdi", {}, value);
}

function nothing({prefix, revision}) {
  if (revision) return empty("There was no key here at this revision. Move the slider to see other moments.");
  if (prefix) return empty("No key begins like this. If there was one before, the slider above still shows it.");
  return firstKey("The store is empty.");
}

// firstKey says that there is no key, and how to write one.
export const firstKey = (text) => empty(`${text} Write a first key:`, "coordctl put greeting hello");

// readable returns what a screen needs to show a prefix, with links to the keys that the user may read instead.
export function readable(prefix, screen, signal) {
  let starts; // loaded after the first refusal
  const read = async () => {
    const {roles = []} = await call("v3/auth/user/get", {name: user()}, signal);
    const answers = await Promise.all(roles.map((role) => call("v3/auth/role/get", {role}, signal)));
    return [...new Set(answers.flatMap(({perm = []}) => perm).filter(({permType}) => permType !== "WRITE").map(({key}) => atob(key ?? "")))];
  };
  return () => [toRead(prefix), (starts ??= load(read)).view((keys) => keys.length === 0 ? el("p", {}, "Your user may read no keys.")
    : el("p", {}, "You may read: ", keys.map((key) => [el("a", {href: link(screen, key)}, el("bdi", {}, name(key))), " "])))];
}

const hitsAtOnce = 200; // the search stops after so many more

let searched; // the last search: it goes on while a key is opened

const textOf = (bytes) => /[\x80-\xff]/.test(bytes) && toText(bytes) || bytes;

// search returns the view of the keys that contain at.find, in capital or small letters. The store has no index
// of words, so the page reads them all.
export function search(at, address, signal, needs, stays) {
  const where = within(at.prefix);
  const id = JSON.stringify([at.prefix, at.find, at.revision]);
  const anew = () => ({id, from: where.key, seen: 0, hits: [], most: hitsAtOnce});
  if (!stays || searched?.id !== id) searched = anew();
  let stop;

  async function read(_, show) {
    const found = searched;
    stop = new AbortController();
    const {count: all, revision} = await range({...where, revision: at.revision, count_only: true}, signal); // it may be refused by now
    if (!found.revision) Object.assign(found, {all, revision: at.revision || revision});
    if (!found.done && !found.stopped) await proceed(found, show);
    if (!at.revision && revision > found.revision) found.hits = await stillMatching(found.hits, at.find, signal);
    return found;
  }

  // proceed searches on until the end, or until the user or the number of hits stops it.
  async function proceed(found, show) {
    const ended = AbortSignal.any([signal, stop.signal]);
    show(found);
    try {
      for await (const keys of scan({...where, key: found.from, revision: found.revision}, ended)) {
        ended.throwIfAborted();
        if (!keys.every((key) => look(found, key, at.find))) return;
        show(found);
      }
      found.done = true;
    } catch (error) {
      if (!stop.signal.aborted) throw error;
    }
  }

  const piece = load(read, {needs, value: searched.revision && searched});
  const change = (how) => () => {
    stop?.abort();
    how();
    piece.reload();
    redraw();
  };
  const again = change(() => searched = anew());
  const controls = ({done, stopped}) => done ? button("Search again", again) : !stopped ? button("Stop", change(() => searched.stopped = true))
    : button("Continue", change(() => Object.assign(searched, {stopped: false, most: searched.hits.length + hitsAtOnce})));

  return {again, reload: piece.reload, view: () => piece.view((found) => [
    el("div", {class: "bar"},
      el("span", {class: "grow"}, `${found.done ? "Searched" : found.stopped ? "Stopped after" : "Searching:"} ${count(found.seen)} of ${many(found.all, "key")}`,
        ` at revision ${count(found.revision)}. Found ${count(found.hits.length)}.`,
        !at.revision && newestRevision() > found.revision && " Later writes may have added more."),
      !found.done && el("progress", {max: found.all, value: found.seen, "aria-label": "Keys searched"}), controls(found)),
    found.hits.length === 0 ? found.done && empty("No name and no value here contains this.")
      : table("keys", ["Name", "Value"], found.hits.map(({key, around}) => el("tr", {class: key === at.key && "chosen", "data-key": key},
        el("th", {scope: "row"}, el("a", {href: address({key})}, el("bdi", {}, name(key.slice(at.prefix.length) || key, 100)))),
        el("td", {class: "key"}, el("bdi", {}, around[0], el("mark", {}, around[1]), around[2])))))])};
}

// hitIn returns the hit in a key that contains the word, in capital or small letters. bytes is the word as it was typed.
function hitIn({key, value, changed}, bytes) {
  const word = textOf(bytes).toLowerCase();
  const text = textOf(value);
  const start = text.toLowerCase().indexOf(word);
  const isHit = start >= 0 || textOf(key).toLowerCase().includes(word) || key.includes(bytes) || value.includes(bytes);
  if (!isHit) return;

  const [from, to] = start < 0 ? [0, 0] : [start, start + word.length];
  const parts = [(from > 20 ? "…" : "") + text.slice(Math.max(0, from - 20), from), text.slice(from, to), text.slice(to, to + 40)];
  // split and join make a copy: a slice would keep the whole value in memory.
  return {key, changed, around: parts.map((part) => part.split(/[\p{Cc}\p{Cf}]/u).join(" "))};
}

// stillMatching returns hits as they are now, without those that were deleted or no longer contain the word.
async function stillMatching(hits, bytes, signal) {
  const revisions = await lastChanges(hits.map(({key}) => key), signal);
  const current = [];
  for (const [i, hit] of hits.entries()) {
    if (revisions[i] === hit.changed) {
      current.push(hit);
    } else if (revisions[i]) {
      const now = await get(hit.key, 0, signal);
      current.push(now && hitIn(now, bytes));
    }
  }
  return current.filter(Boolean);
}

// look notes whether a key contains the word, and returns whether the search goes on.
function look(found, entry, bytes) {
  const hit = hitIn(entry, bytes);
  if (hit) found.hits.push(hit);
  found.from = entry.key + "\0";
  found.stopped = ++found.seen < found.all && found.hits.length >= found.most;
  return !found.stopped;
}
