// A value as text, JSON or hex, and the difference between two.

import {button, el} from "./dom.js";
import {fromText, hex, toText} from "./bytes.js";
import {compare, difference} from "./diff.js";
import {size} from "./format.js";

const mostShown = 50_000; // characters at first: more would make the page slow

// views returns how a value can be shown, the best way first.
export function views(value) {
  const text = toText(value);
  if (text === null || /[\0-\x08\x0e-\x1f]/.test(text)) return ["Hex"];
  return indented(text) === null ? ["Text", "Hex"] : ["JSON", "Text", "Hex"];
}

function shown(value, view) {
  if (view === "Hex") return dump(value);
  const text = toText(value) ?? "";
  return view === "JSON" ? indented(text) ?? text : text;
}

// valueDifference shows how two values differ. It compares JSON with line breaks only if these hide no difference.
export function valueDifference(old, now) {
  const both = [old, now].filter(Boolean);
  const isJSON = both.every(isCompact) && lineEndOf(both[0] ?? "") === lineEndOf(both.at(-1) ?? "");
  const view = both.some((value) => views(value)[0] === "Hex") ? "Hex" : isJSON ? "JSON" : "Text";
  return difference(shown(old, view), shown(now, view));
}

const lineEndOf = (text) => text.slice(-2).match(/\r?\n$/)?.[0] ?? "";

// isCompact reports whether a value is JSON without spaces, so that oneLine can undo indented.
const isCompact = (value) => views(value)[0] === "JSON" && fromText(oneLine(toText(value))) + lineEndOf(value) === value;

function dump(value) {
  const rows = [];
  for (let at = 0; at < value.length; at += 16) {
    const part = value.slice(at, at + 16);
    const bytes = [...part].map(hex).join(" ").padEnd(47);
    rows.push(`${at.toString(16).padStart(6, "0")}  ${bytes}  ${part.replace(/[^ -~]/g, "·")}`);
  }
  return rows.join("\n");
}

// editable returns a value as the user edits it. Compact JSON gets line breaks, and loses them again in parse.
export function editable(value) {
  const [view] = views(value);
  if (view === "Hex") return {view, text: plainHex(value)};
  const [original, isLine] = [toText(value), isCompact(value)];
  return {view, original, isLine, text: isLine ? indented(original) : original.replace(/\r\n?/g, "\n")};
}

// withLineEnds gives an edited text the line ends of its original: a text field has only "\n". A new line gets the end of the line
// that it replaces, or else of the line before it.
function withLineEnds(text, original) {
  if (!original.includes("\r")) return text;
  const ends = original.match(/\r\n?|\n/g);
  const lines = [];
  let at = 0; // of the original's lines
  for (const {old, now} of compare(original.split(/\r\n?|\n/), text.split("\n"))) {
    now.forEach((line, i) => lines.push(line, ends[Math.max(0, at + Math.min(i, old.length - 1))] ?? ends.at(-1)));
    at += old.length;
  }
  return lines.slice(0, -1).join("");
}

// parse returns the bytes of an edited value, and null if they cannot be read.
export function parse({text, view, original, isLine}) {
  if (view !== "Hex") return fromText(isLine ? oneLine(text) + lineEndOf(original) : withLineEnds(text, original));
  const digits = text.replace(/\s/g, "");
  if (digits.length % 2 || /[^0-9a-f]/i.test(digits)) return null;
  return digits.replace(/../g, (pair) => String.fromCharCode(parseInt(pair, 16)));
}

// plainHex returns bytes in pairs of digits, for editing.
function plainHex(value) {
  return [...value].map(hex).join(" ").replace(/(.{47}) /g, "$1\n");
}

// flow returns the attributes with which browsers lay out a text fast. On very long lines they need seconds to find the
// direction, and where to break a word.
export function flow(text) {
  return /.{5000}/.test(text) ? {class: "value unbroken", dir: "ltr"} : {class: "value", dir: "auto"};
}

// panel shows a value. The state remembers the chosen view and whether all of it is shown.
export function panel(value, state, redraw) {
  if (value === "") return el("p", {class: "note"}, "The value is empty.");
  const possible = views(value);
  const view = possible.includes(state.view) ? state.view : possible[0];
  const limit = state.all ? value.length : mostShown;
  const text = shown(view === "Hex" ? value.slice(0, Math.floor(limit / 4)) : value, view);
  const cut = text.length > limit || view === "Hex" && limit / 4 < value.length && !state.all;
  const choose = (name) => () => redraw({...state, view: name});
  return [
    el("div", {class: "bar"},
      el("div", {class: "choice", role: "group", "aria-label": "Show the value as"}, possible.map((name) =>
        el("button", {type: "button", "aria-pressed": String(name === view), onclick: choose(name)}, name))),
      el("span", {class: "note"}, size(value.length))),
    el("pre", {...flow(text), ...view !== "Text" && {dir: "ltr"}, ...view === "Hex" && {class: "value hex"}, tabindex: 0, "aria-label": "Value"}, text.slice(0, limit)),
    cut && button(`Show all ${size(value.length)}`, () => redraw({...state, all: true})),
  ];
}

// tokens splits JSON. Numbers and names stay as they are written: JSON.parse and JSON.stringify would change them.
const tokens = (text) => text.match(/"[^"\\]*(?:\\.[^"\\]*)*"|[[{]\s*[\]}]|[^\s"{}[\],:]+|[{}[\],:]/g)
  .map((token) => token.length > 2 && /^[[{]/.test(token) ? token[0] + token.at(-1) : token);

function isJSON(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

// indented returns an object or an array with line breaks, and null for other text.
function indented(text) {
  if (!/^\s*[[{]/.test(text) || !isJSON(text)) return null;
  let depth = 0;
  const line = () => "\n" + "  ".repeat(Math.min(depth, 40));
  return tokens(text).map((token) => {
    if (token === "{" || token === "[") return token + (depth++, line());
    if (token === "}" || token === "]") return (depth--, line()) + token;
    return token === "," ? token + line() : token === ":" ? ": " : token;
  }).join("");
}

// oneLine returns JSON without spaces and line breaks, and other text as it is.
const oneLine = (text) => isJSON(text) ? tokens(text).join("") : text;

// wrongLine returns the line at which a text stops being JSON, and 0 if it is JSON. Not all browsers tell that.
export function wrongLine(text) {
  if (isJSON(text)) return 0;
  const closers = []; // of the open objects and arrays
  let wanted = "value"; // or "name", ":", or "," for what follows a value
  let last;
  const lineAt = (index) => text.slice(0, index).split("\n").length;
  for (const {0: token, index} of text.matchAll(/"[^"\\\n]*(?:\\.[^"\\\n]*)*"?|[^ \t\r\n"{}[\],:]+|[{}[\],:]/g)) {
    if (token === closers.at(-1) && (wanted === "," || last === "{" || last === "[")) {
      closers.pop();
      wanted = ",";
    } else if (wanted === "," && token === "," && closers.length > 0) wanted = closers.at(-1) === "}" ? "name" : "value";
    else if (wanted === ":" && token === ":") wanted = "value";
    else if (wanted === "name" && token[0] === '"' && isJSON(token)) wanted = ":";
    else if (wanted === "value" && (token === "{" || token === "[")) {
      closers.push(token === "{" ? "}" : "]");
      wanted = token === "{" ? "name" : "value";
    } else if (wanted === "value" && isJSON(token)) wanted = ",";
    else return lineAt(index);
    last = token;
  }
  return lineAt(text.trimEnd().length); // it ends too early
}
