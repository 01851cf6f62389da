// A value as text, JSON or hex, and the difference between two.

import {button, el} from "./dom.js";
import {fromText, hex, toText} from "./bytes.js";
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

// readable is a value for a comparison.
export function readable(value) {
  return shown(value, views(value)[0]);
}

function dump(value) {
  const rows = [];
  for (let at = 0; at < value.length; at += 16) {
    const part = value.slice(at, at + 16);
    const bytes = [...part].map(hex).join(" ").padEnd(47);
    rows.push(`${at.toString(16).padStart(6, "0")}  ${bytes}  ${part.replace(/[^ -~]/g, "·")}`);
  }
  return rows.join("\n");
}

// editable returns a value as the user edits it. JSON in one line gets line breaks, and loses them again in parse.
export function editable(value) {
  const [view] = views(value);
  if (view === "Hex") return {view, text: plainHex(value)};
  const isLine = view === "JSON" && !value.trimEnd().includes("\n");
  return {view, text: isLine ? shown(value, view) : toText(value), lineEnd: isLine ? value.match(/\n?$/)[0] : null};
}

// parse returns the bytes of an edited value, and null if they cannot be read.
export function parse({text, view, lineEnd}) {
  if (view !== "Hex") return fromText(lineEnd === null ? text : oneLine(text) + lineEnd);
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

const context = 3; // equal lines that are shown around a change
const mostCells = 4_000_000; // of the table of common lines; larger texts count as replaced
const longestLine = 2000;

// lines returns what happened to each line: " " equal, "-" only in the old text, "+" only in the new one.
function lines(old, now) {
  const a = old.split("\n");
  const b = now.split("\n");
  let start = 0;
  while (start < a.length && start < b.length && a[start] === b[start]) start++;
  let end = 0;
  while (end < a.length - start && end < b.length - start && a.at(-1 - end) === b.at(-1 - end)) end++;
  const equal = (part) => part.map((text) => ({sign: " ", text}));
  return [
    ...equal(a.slice(0, start)),
    ...middle(a.slice(start, a.length - end), b.slice(start, b.length - end)),
    ...equal(a.slice(a.length - end)),
  ];
}

function middle(a, b) {
  const removed = a.map((text) => ({sign: "-", text}));
  const added = b.map((text) => ({sign: "+", text}));
  if (a.length * b.length > mostCells) return [...removed, ...added];
  // common[i][j] is how many lines a from i on and b from j on have in common, in order.
  const common = Array.from({length: a.length + 1}, () => new Uint32Array(b.length + 1));
  for (let i = a.length - 1; i >= 0; i--) {
    for (let j = b.length - 1; j >= 0; j--) {
      common[i][j] = a[i] === b[j] ? common[i + 1][j + 1] + 1 : Math.max(common[i + 1][j], common[i][j + 1]);
    }
  }
  const result = [];
  let i = 0;
  let j = 0;
  while (i < a.length && j < b.length) {
    if (a[i] === b[j]) {
      result.push({sign: " ", text: a[i++]});
      j++;
    } else if (common[i + 1][j] >= common[i][j + 1]) result.push(removed[i++]);
    else result.push(added[j++]);
  }
  return [...result, ...removed.slice(i), ...added.slice(j)];
}

const tags = {" ": "span", "-": "del", "+": "ins"};

// difference shows the difference, without the equal lines that are far from a change.
export function difference(old, now) {
  const all = lines(old, now);
  if (all.every(({sign}) => sign === " ")) return el("p", {class: "note"}, "There is no difference.");
  const near = all.map(() => false);
  all.forEach(({sign}, at) => {
    if (sign !== " ") near.fill(true, Math.max(0, at - context), at + context + 1);
  });
  const rows = [];
  all.forEach(({sign, text}, at) => {
    if (near[at]) {
      const shown = text.length > longestLine ? text.slice(0, longestLine) + "…" : text;
      rows.push(el(tags[sign], {}, `${sign} ${shown}`));
    } else if (at === 0 || near[at - 1]) rows.push(el("span", {class: "gap"}, "⋯"));
  });
  return el("pre", {class: "diff", dir: "ltr", tabindex: 0, "aria-label": "Difference"}, rows);
}
