// Compacting the history. It cannot be undone, so the page proposes nothing, and asks again when it knows what would go.

import {call} from "./api.js";
import {ask} from "./dialog.js";
import {el} from "./dom.js";
import {readCount, readSince} from "./fields.js";
import {count, many, moment, since} from "./format.js";
import {oldest, range, timeOf, within} from "./store.js";

const everything = within("");

export async function compact() {
  let plan;
  const isChosen = await ask({
    title: "Compact the history", action: "Show what it erases",
    text: ["The cluster forgets how keys were before a moment. Their present values stay. This makes room.",
      el("p", {}, "To let the cluster do that by itself, see ", el("code", {}, "coordctl retention"), ".")],
    fields: {
      time: {label: "Keep the history since, such as 7d or yesterday", read: readSince},
      revision: {label: "Or the first revision to keep", read: readCount},
    },
    run: async (fields) => plan = await planOf(fields),
  });
  if (isChosen) await confirm(plan);
}

async function planOf({time, revision}) {
  if (Boolean(time) === Boolean(revision)) throw new Error("Give a time or a revision, but not both.");
  const [{revision: last}, first] = await Promise.all([range({key: everything.key, count_only: true}), oldest(everything)]);
  const kept = revision ? Number(revision) : await revisionAt(time);
  if (kept > last) throw new Error(`The newest revision is ${count(last)}.`);
  if (kept <= first) throw new Error(`There is nothing to erase: the history begins at revision ${count(first)}, and has nothing older.`);
  return {first, kept, last, written: await timeOf(kept)};
}

// revisionAt returns the revision of a time, and 0 if the history begins later.
async function revisionAt(time) {
  try {
    return Number((await call("coord.v1/history/moment", {time_millis: Date.parse(time)})).revision ?? 0);
  } catch (error) {
    if (error.code === 11) return 0;
    throw error;
  }
}

// explain reports a compaction that was overtaken by another one, which has erased at least as much.
async function explain(error) {
  if (!/compacted/.test(error.message)) throw error;
  throw new Error(`The history has been compacted meanwhile, and now begins at revision ${count(await oldest(everything))}. Nothing more was erased.`);
}

const confirm = ({first, kept, last, written}) => ask({
  title: `Erase ${many(kept - first, "revision")}?`, action: "Compact", danger: true,
  text: [
    `The history then begins at revision ${count(kept)}${written ? `, written ${moment(written)}, ${since(written)} ago` : ""}.`,
    kept === last ? el("p", {class: "summary bad"}, "This erases all history: no change so far can be seen or undone afterwards.")
      : `It keeps the last ${many(last - kept, "change")}. Earlier ones cannot be seen or undone afterwards.`,
    "Programs that watch from an earlier revision must read their keys again."],
  run: (_, {change}) => change({
    send: () => call("v3/kv/compaction", {revision: kept, physical: true}).catch(explain),
    check: async () => await oldest(everything) >= kept,
    news: async () => `The history begins at revision ${count(await oldest(everything))}.`,
  }),
});
