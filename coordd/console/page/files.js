// A folder as a JSON file, and back. Names and values that are not UTF-8 are in key_base64 and value_base64:
//
//   {"revision": 7, "keys": [{"key": "app/port", "value": "80"}, {"key": "app/icon", "value_base64": "/w==", "lease": true}]}

import {fromText, name, toText} from "./bytes.js";
import {ask, download, say} from "./dialog.js";
import {el} from "./dom.js";
import {count, many} from "./format.js";
import {range, saveAll, scan, within} from "./store.js";
import {wrongLine} from "./value.js";

const largestFile = 256 << 20; // the page reads it at once
const batchKeys = 128; // what a member accepts in one transaction by default
const batchBytes = 1 << 20;

function field(label, bytes) {
  const text = toText(bytes);
  return text === null ? {[`${label}_base64`]: btoa(bytes)} : {[label]: text};
}

export const exportFolder = ({prefix, revision: chosen}) => ask({
  title: prefix ? `Export the keys that begin with ${name(prefix)}?` : "Export all keys?", action: "Export",
  text: `You get a JSON file with their names and values, as they ${chosen ? `were at revision ${count(chosen)}` : "are now"}. Secrets in them are readable there.`,
  run: async (_, signal, progress) => {
    const {count: all, revision: now} = await range({...within(prefix), revision: chosen, count_only: true}, signal);
    const revision = chosen || now;
    async function* parts() {
      let done = 0;
      yield `{"revision": ${revision}, "keys": [`;
      for await (const keys of scan({...within(prefix), revision}, signal)) {
        yield keys.map(({key, value, lease}) =>
          (done++ ? ",\n" : "\n") + JSON.stringify({...field("key", key), ...field("value", value), lease: lease !== "0" || undefined})).join("");
        progress(`${count(done)} of ${many(all, "key")}`);
      }
      yield "\n]}\n";
    }
    await download(`${prefix.slice(0, 60).match(/\w+/g)?.join("-") ?? "keys"}-${revision}.json`, parts());
    say(`Exported ${many(all, "key")}.`);
  },
});

// parse returns the keys of a file, in the order of the store.
function parse(text) {
  let keys;
  try {
    keys = JSON.parse(text)?.keys;
  } catch {
    throw new Error(`The file is not JSON: see its line ${wrongLine(text)}.`);
  }
  if (!Array.isArray(keys)) throw new Error(`The file has no list "keys". Export a folder to see the format.`);
  const all = keys.map((entry, i) => {
    const [key, value] = [bytesOf(entry, "key"), bytesOf(entry, "value")];
    if (!key || value === null) throw new Error(`Entry ${i + 1} of the file needs a text in "key" or "key_base64", and one in "value" or "value_base64".`);
    return {key, value, lease: entry.lease === true};
  }).sort((a, b) => a.key < b.key ? -1 : 1);
  const twice = all.find(({key}, i) => key === all[i + 1]?.key);
  if (twice) throw new Error(`The file has the key ${name(twice.key)} twice.`);
  return all;
}

function bytesOf(entry, label) {
  const [text, encoded] = [entry?.[label], entry?.[`${label}_base64`]];
  if (typeof text === "string" && encoded === undefined) return text.isWellFormed() ? fromText(text) : null;
  try {
    return typeof encoded === "string" && text === undefined ? atob(encoded) : null;
  } catch {
    return null;
  }
}

// compare returns the keys that differ from the store. seen is when the store's key was changed, if there is one.
async function compare(keys, signal, progress) {
  const differing = new Map(keys.map((entry) => [entry.key, entry]));
  let done = 0;
  for await (const part of keys.length ? scan({key: keys[0].key, end: keys.at(-1).key + "\0"}, signal) : []) {
    for (const {key, value, changed} of part) {
      const entry = differing.get(key);
      if (entry?.value === value) differing.delete(key);
      else if (entry) entry.seen = {changed};
    }
    progress(`Compared with ${many(done += part.length, "key")}`);
  }
  return [...differing.values()];
}

export const importFile = (done) => ask({
  title: "Import keys", action: "Compare", text: "Choose a file that Export has made. You see what would change before anything is written.",
  fields: {file: {label: "JSON file", type: "file", accept: ".json", required: true}},
  run: async ({file}, signal, progress) => {
    if (file.size > largestFile) throw new Error("The file is larger than 256 MiB. Export and import smaller folders.");
    const all = parse(new TextDecoder("utf-8", {fatal: true}).decode(await file.arrayBuffer()));
    const lasting = all.filter(({lease}) => !lease);
    review(await compare(lasting, signal, progress), lasting.length, all.length - lasting.length).then(done);
  },
});

function review(changes, all, leased) {
  const replaced = changes.filter(({seen}) => seen);
  const lines = [...replaced, ...changes.filter(({seen}) => !seen)].slice(0, 100).map(({key, seen}) => `${seen ? "overwrite" : "create   "} ${name(key, 100)}\n`);
  const skipped = leased > 0 && `Left out: ${many(leased, "key")} with a lease. Without its owner, such a key would stay for ever.`;
  if (changes.length === 0) return ask({title: "Nothing to import", text: [`The store has these ${many(all, "key")} already.`, skipped]});
  const batches = batchesOf(changes);
  let written = 0;
  return ask({
    title: `Write ${many(changes.length, "key")}?`, action: "Import", danger: replaced.length > 0,
    text: [`${count(changes.length - replaced.length)} new, ${count(replaced.length)} overwritten, ${count(all - changes.length)} the same. No key is deleted.`,
      el("pre", {class: "value", tabindex: 0, "aria-label": "Changes"}, lines, changes.length > lines.length && "…"), skipped,
      batches.length === 1 ? "They are written in one step, unless somebody changes one of them before that."
        : `This takes ${batches.length} steps, and programs see the states between them. It stops if somebody changes one of the keys before its step.`],
    run: async (_, signal, progress) => {
      for (; batches.length > 0 && !signal.aborted; written += batches.shift().length) {
        progress(`${count(written)} of ${many(changes.length, "key")} are written.`);
        await saveAll(batches[0]).catch((error) => {
          throw written ? new Error(`The next step has failed, and the earlier ones stay. ${error.message}`) : error;
        });
      }
      say(`Imported ${count(written)} of ${many(changes.length, "key")}.`);
    },
  });
}

function batchesOf(changes) {
  const batches = [];
  let bytes = Infinity;
  for (const change of changes) {
    const more = 2 * change.key.length + change.value.length; // the key is also in a comparison
    if ((bytes += more) > batchBytes || batches.at(-1).length === batchKeys) {
      batches.push([]);
      bytes = more;
    }
    batches.at(-1).push(change);
  }
  return batches;
}
