// A folder as a JSON file, and back. Names and values that are not UTF-8 are in key_base64 and value_base64:
//
//   {"revision": 7, "keys": [{"key": "app/port", "value": "80"}, {"key": "app/icon", "value_base64": "/w==", "lease": true}]}

import {fromText, isUTF8, name, toText} from "./bytes.js";
import {ask, download} from "./dialog.js";
import {count, many} from "./format.js";
import {say} from "./news.js";
import {compareFile} from "./restore.js";
import {range, scan, within} from "./store.js";
import {wrongLine} from "./value.js";

const largestFile = 256 << 20; // the page reads it at once

function field(label, bytes) {
  const text = toText(bytes);
  return text === null ? {[`${label}_base64`]: btoa(bytes)} : {[label]: text};
}

export const exportFolder = ({prefix, revision: chosen, find}) => ask({
  title: prefix ? `Export the keys that begin with ${name(prefix)}?` : "Export all keys?", action: "Export",
  text: [
    `You get a JSON file with their names and values, as they ${chosen ? `were at revision ${count(chosen)}` : "are now"}. Secrets in them are readable there.`,
    find && "The search does not limit the export.",
    "The file is no backup: Import skips keys that have a lease, and those of locks, jobs and reboots.",
  ],
  run: async (_, {signal, progress}) => {
    const {count: all, revision: now} = await range({...within(prefix), revision: chosen, count_only: true}, signal);
    const revision = chosen || now;
    let leased = 0;
    async function* parts() {
      let done = 0;
      yield `{"revision": ${revision}, "keys": [`;
      for await (const keys of scan({...within(prefix), revision}, signal)) {
        yield keys.map(({key, value, lease}) =>
          (done++ ? ",\n" : "\n") + JSON.stringify({...field("key", key), ...field("value", value), lease: lease !== "0" || undefined})).join("");
        leased += keys.filter(({lease}) => lease !== "0").length;
        progress(`${count(done)} of ${many(all, "key")}`);
      }
      yield "\n]}\n";
    }
    await download(`${prefix.slice(0, 60).match(/\w+/g)?.join("-") ?? "keys"}-${revision}.json`, parts());
    say(`Exported ${many(all, "key")}.${leased > 0 ? ` Import will skip ${many(leased, "key")} with a lease.` : ""}`);
  },
});

// readText returns the text of a file in UTF-8, or in UTF-16 with a byte-order mark.
async function readText(file) {
  const reader = new FileReader();
  await new Promise((resolve) => {
    reader.onloadend = resolve;
    reader.readAsText(file);
  });
  if (reader.error) throw new Error("The file cannot be read. If it was moved or changed after you chose it, choose it again.");

  // The reader replaces bad bytes with U+FFFD. That character is genuine only in valid UTF-8, as in an export of a value that has it.
  if (reader.result.includes("\ufffd") && !isUTF8(await file.arrayBuffer())) {
    throw new Error("The file has bytes that are not text. Save it as UTF-8, not as ANSI: Notepad offers that under Save as, Encoding.");
  }
  return reader.result;
}

// slips are the usual causes of a line that looks like JSON, but is none.
const slips = [
  [/\0/, "It has null characters: save the file as UTF-8."],
  [/[“”„]/, 'It has curly quotes: write " instead.'],
  [/[^\S \t\r]/, "It has a no-break space or another unusual one: write a plain space instead."],
  [/(?<!\\)(\\\\)*\\(?![\\"/bfnrt]|u[0-9a-fA-F]{4})/, "A backslash must be written twice."],
];

// parse returns the keys of a file, in the order of the store.
function parse(text) {
  let file;
  try {
    file = JSON.parse(text);
  } catch {
    if (text.trim() === "") throw new Error("The file is empty.");
    const number = wrongLine(text);
    const line = text.split("\n")[number - 1];
    throw new Error(`The file is not JSON: see its line ${number}. ${slips.find(([pattern]) => pattern.test(line))?.[1] ?? ""}`);
  }
  const keys = file?.keys ?? (file?.header && keysOfGet(file.kvs ?? []));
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

// keysOfGet converts the list in the output of coordctl get -w json to that of an export.
function keysOfGet(kvs) {
  const advice = "Write the file again with coordctl get -w json";
  if (!Array.isArray(kvs)) throw new Error(`"kvs" in the file is not a list. ${advice}.`);

  const keys = kvs.map((kv, i) => {
    const entry = {key_base64: kv?.key, value_base64: kv?.value ?? "", lease: Boolean(kv?.lease) && kv.lease !== "0"};
    if (!bytesOf(entry, "key") || bytesOf(entry, "value") === null) throw new Error(`Entry ${i + 1} of the file needs "key" and "value" in base64. ${advice}.`);
    return entry;
  });

  if (keys.length > 0 && !keys.some((entry) => entry.value_base64)) throw new Error(`The file has no values. ${advice}, without --keys-only.`);
  return keys;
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

export const importFile = (done) => ask({
  title: "Import keys", action: "Compare", text: "Choose a file that Export or coordctl get -w json has made. You see what would change before anything is written.",
  fields: {file: {label: "JSON file", type: "file", required: true}},
  run: async ({file}, {signal, progress}) => {
    if (file.size > largestFile) throw new Error("The file is larger than 256 MiB. Export and import smaller folders.");
    const all = parse(await readText(file));
    if (all.length === 0) throw new Error("The file has no keys, so there is nothing to import.");
    const review = await compareFile(all, signal, progress);
    review().then(done);
  },
});
