// The difference between two texts. It shows every character that differs, also an invisible one.

import {escaped, visible} from "./bytes.js";
import {el} from "./dom.js";

const contextLines = 3; // equal lines that are shown around a change
const contextCharacters = 80; // the same within a line
const shortLine = 200; // characters; a longer line is compared by characters, not by words
const mostEdits = 1000; // if two lists need more, all between their first and last difference counts as replaced

// compare returns the runs that make the list a into the list b, as {isSame, old, now}. The two kinds alternate.
export function compare(a, b) {
  let start = 0;
  while (start < a.length && start < b.length && a[start] === b[start]) start++;
  let end = 0;
  while (end < a.length - start && end < b.length - start && a.at(-1 - end) === b.at(-1 - end)) end++;
  const inner = matches(a.slice(start, a.length - end), b.slice(start, b.length - end)).map(([x, y, n]) => [start + x, start + y, n]);
  const bounds = []; // [isSame, where the run ends in a, and in b]
  for (const [x, y, length] of [[0, 0, start], ...inner, [a.length - end, b.length - end, end]]) {
    for (const bound of [[false, x, y], [true, x + length, y + length]]) {
      const [wasSame, i = 0, j = 0] = bounds.at(-1) ?? [];
      if (bound[1] === i && bound[2] === j) continue;
      if (bound[0] === wasSame) bounds.pop();
      bounds.push(bound);
    }
  }
  return bounds.map(([isSame, i, j], n) => ({isSame, old: a.slice(bounds[n - 1]?.[1], i), now: b.slice(bounds[n - 1]?.[2], j)}));
}

// matches returns what two lists have in common, as [index in a, index in b, length]. It is Myers' algorithm: each round
// allows one more edit, and extends the furthest path on each diagonal k = x - y.
function matches(a, b) {
  let paths = new Map([[1, {end: 0}]]);
  for (let edits = 0; edits <= mostEdits; edits++) {
    const next = new Map();
    for (let k = -edits; k <= edits; k += 2) {
      const [deleting, inserting] = [paths.get(k - 1), paths.get(k + 1)];
      const before = inserting && !(deleting?.end >= inserting.end) ? inserting : deleting;
      const x = before === inserting ? before.end : before.end + 1;
      let end = x;
      while (end < a.length && end - k < b.length && a[end] === b[end - k]) end++;
      const path = {before, end, match: end > x && [x, x - k, end - x]};
      if (end >= a.length && end - k >= b.length) return matchesOf(path);
      next.set(k, path);
    }
    paths = next;
  }
  return [];
}

function matchesOf(last) {
  const all = [];
  for (let path = last; path; path = path.before) {
    if (path.match) all.unshift(path.match);
  }
  return all;
}

// difference shows the changed lines with a few lines around them.
export function difference(old, now) {
  if (old === now) return el("p", {class: "note"}, "There is no difference.");
  const lineEnd = /(?<!\r)\n/.test(`${old} ${now}`) ? "\n" : "\r\n"; // if they are mixed, each carriage return shows
  const linesOf = (text) => text === "" ? [] : text.split(lineEnd);
  const runs = compare(linesOf(old), linesOf(now));
  const rows = runs.map((run, i) => run.isSame ? sameLines(run.old, i === 0, i === runs.length - 1) : changedLines(run));
  return el("pre", {class: "diff", dir: "ltr", tabindex: 0, "aria-label": "Difference"}, rows);
}

const gap = (text) => el("span", {class: "gap"}, text);

// ends returns so many items from both ends of a list, and between them what stands for the others. The beginning of the first
// run and the end of the last one are next to no change.
function ends(items, most, isFirst, isLast, show, others) {
  const [head, tail] = [isFirst ? 0 : most, isLast ? 0 : most];
  return items.length <= head + tail + 1 ? show(items) : [show(items.slice(0, head)), others, show(items.slice(items.length - tail))];
}

function sameLines(lines, isFirst, isLast) {
  const row = (line) => el("span", {}, "  ", shown(line.slice(0, shortLine)), line.length > shortLine && gap("…"));
  return ends(lines, contextLines, isFirst, isLast, (some) => some.map(row), gap("⋯"));
}

// shown keeps tabs, which indent many files. Where one changes, it is marked and escaped.
const shown = (text) => text.split("\t").map(visible).join("\t");

// changedLines compares each new line with the old one at its place.
function changedLines({old, now}) {
  const pairs = old.slice(0, now.length).map((line, i) => {
    const parts = Math.max(line.length, now[i].length) > shortLine ? /./gsu : /[\p{L}\p{N}]+|./gsu;
    return compare(line.match(parts) ?? [], now[i].match(parts) ?? []);
  });
  const row = (tag, sign, side) => (line, i) => el(tag, {}, sign,
    line === "" ? gap("empty line") : pairs[i] ? marked(pairs[i], side) : shown(line).replace(/[ \t]+$/, escaped));
  return [old.map(row("del", "- ", "old")), now.map(row("ins", "+ ", "now"))];
}

function marked(runs, side) {
  const isLong = runs.reduce((sum, run) => sum + run[side].length, 0) > shortLine;
  return runs.map(({isSame, [side]: parts}, i) => {
    const text = parts.join("");
    if (!isSame) return text && el("mark", {}, text.trim() === "" ? escaped(text) : visible(text));
    return isLong ? ends(parts, contextCharacters, i === 0, i === runs.length - 1, (some) => shown(some.join("")), gap("…")) : shown(text);
  });
}
