// Giving keys an earlier state, or that of a file. The member decides what is written and what is skipped.

import {Refusal, call} from "./api.js";
import {name} from "./bytes.js";
import {ask} from "./dialog.js";
import {el, render} from "./dom.js";
import {count, many} from "./format.js";
import {say} from "./news.js";
import {get, mayChange} from "./store.js";
import {valueDifference} from "./value.js";

const batchKeys = 128;
const batchBytes = 256 << 10; // every member accepts so many; a larger value goes alone
const listedKeys = 2000;
const verbs = {CREATED: "create   ", OVERWRITTEN: "overwrite", DELETED: "delete   "};
const reasons = {
  LEASED: "it has or had a lease", COORDINATION: "it belongs to locks or reboots",
  CONFLICT: "somebody has changed it meanwhile", TOO_LARGE: "it is too large for one request",
};

// A source has the wanted state. Its part returns the request for the keys from a key on, and where they continue if it does not
// cover all. Its read returns the value of one key.

const valueAt = async (key, revision) => (await get(key, revision))?.value ?? "";

const fromHistory = ({key, end = ""}, revision) => ({
  part: (from) => ({request: {key: btoa(from || key), range_end: btoa(end), revision}}),
  read: (one) => valueAt(one, revision),
});

// fromValues needs the entries in the order of their keys.
function fromValues(entries) {
  const places = new Map(entries.map(({key}, i) => [key, i]));
  const part = (from) => {
    const values = [];
    let i = places.get(from) ?? 0;
    for (let bytes = 0; i < entries.length && values.length < batchKeys; i++) {
      const {key, value, lease} = entries[i];
      if ((bytes += key.length + value.length) > batchBytes && values.length > 0) break;
      values.push({key: btoa(key), value: btoa(value), leased: lease});
    }
    return {request: {values}, after: entries[i]?.key};
  };
  return {part, read: (key) => entries[places.get(key)].value};
}

const outcomeOf = (entry) => entry.outcome.replace("RESTORE_OUTCOME_", "");
const restoring = (request, signal) => call("coord.v1/recovery/restore", request, signal).catch((error) => explain(error, request));

// explain names the key for which a file is refused.
async function explain(error, {values = []}) {
  for (const {key} of error.code === 7 ? values : []) {
    if (!await mayChange(atob(key))) throw new Refusal(7, `it needs permission to read and write ${name(atob(key))}`);
  }
  throw error;
}

// lookUp returns the answer that a request has had, if its writes are in the store. They are one transaction.
async function lookUp(request) {
  const [planned, left] = await Promise.all([request.base_revision, 0].map((base) => restoring({...request, base_revision: base, dry_run: true})));
  const differing = new Set(left.keys?.map(({key}) => key));
  const writes = (planned.keys ?? []).filter((entry) => verbs[outcomeOf(entry)]);
  const missing = writes.filter(({key}) => differing.has(key));
  for (const entry of missing) entry.outcome = "CONFLICT";
  return (writes.length === 0 || missing.length < writes.length) && planned;
}

// walk gives requests to send until all keys are done, and returns the sum of the answers. base is the revision that the user
// has seen, 0 for now. show gets the sum after each answer.
async function walk(source, base, send, show) {
  const sum = {base, same: 0, steps: 0, written: 0, skipped: 0, writes: [], skips: [], CREATED: 0, OVERWRITTEN: 0, DELETED: 0};
  let from = "";
  do {
    const {request, after} = source.part(from);
    const answer = await send({...request, base_revision: sum.base});
    const before = sum.written;
    for (const entry of answer.keys ?? []) {
      const [key, outcome] = [atob(entry.key), outcomeOf(entry)];
      sum[outcome] = (sum[outcome] ?? 0) + 1;
      if (verbs[outcome] && sum.written++ < listedKeys) sum.writes.push({key, outcome});
      if (!verbs[outcome] && (sum.skipped++ < listedKeys || outcome === "CONFLICT" && sum.CONFLICT <= listedKeys)) sum.skips.push(`${name(key)}: ${reasons[outcome]}\n`);
    }
    sum.base = Number(answer.base_revision);
    sum.same += Number(answer.same ?? 0);
    sum.steps += sum.written > before;
    from = atob(answer.next_key ?? "") || after;
    show(sum);
  } while (from);
  return sum;
}

const listing = (label, lines, all) => all > 0 && el("pre", {class: "value", tabindex: 0, "aria-label": label}, lines,
  all > lines.length && `and ${count(all - lines.length)} more`);

// entryOf names a write. Once it is opened, it shows how the value changes.
function entryOf({key, outcome}, source, base) {
  const content = el("div");
  const ontoggle = () => Promise.all([valueAt(key, base), source.read(key)])
    .then((values) => render(content, valueDifference(...values)), (error) => render(content, error.message));
  return el("details", {ontoggle}, el("summary", {}, `${verbs[outcome]} ${name(key)}`), content);
}

const skippedOf = ({skips, skipped}) => skipped > 0 ? [`Skipped: ${many(skipped, "key")}.`, listing("Skipped keys", skips, skipped)] : [];

const compare = (source, base, signal, progress) =>
  walk(source, base, (request) => restoring({...request, dry_run: true}, signal),
    ({same, written, skipped}) => progress(`Compared ${many(same + written + skipped, "key")}`));

// review shows what compare has found, and writes it if the user agrees. It returns true once that is done.
async function review(source, plan, action, text) {
  const same = `${count(plan.same)} the same.`;
  if (plan.written === 0) return ask({title: `Nothing to ${action.toLowerCase()}`, text: [`Nothing to write, ${same}`, ...skippedOf(plan)]});
  let done;
  const agreed = await ask({
    title: `${action} ${many(plan.written, "key")}?`, action, danger: plan.written > plan.CREATED,
    text: [`${count(plan.CREATED)} new, ${count(plan.OVERWRITTEN)} overwritten, ${count(plan.DELETED)} deleted, ${same} ${text}`,
      listing("Changes", plan.writes.map((write) => entryOf(write, source, plan.base)), plan.written), ...skippedOf(plan),
      `${plan.steps > 1 ? `This takes ${count(plan.steps)} steps, and programs see the states between them.` : "Programs that watch the keys act on this at once."} ` +
      "A key that somebody changes meanwhile is skipped."],
    run: async (_, {signal, progress, change}) => {
      const send = (request) => change({send: () => restoring(request), check: () => lookUp(request)});
      try {
        done = await walk(source, plan.base, send, ({written}) => progress(`${count(written)} of ${many(plan.written, "key")} are written, and stay so.`));
      } catch (error) {
        if (signal.aborted) say("Stopped. What is written stays.");
        throw error;
      }
    },
  });
  if (!agreed) return false;
  const news = done.written > 0 ? `${action.replace(/e$/, "")}ed ${many(done.written, "key")}.` : "Nothing was written.";
  if (done.CONFLICT) await ask({title: news, text: skippedOf(done)});
  else say(news);
  return done.written > 0;
}

// restore gives a range its state at a revision, if the user agrees. seen is the revision of what the page shows as now.
export async function restore(where, revision, seen, signal) {
  const source = fromHistory(where, revision);
  try {
    const plan = await compare(source, seen, signal, say);
    return await review(source, plan, "Restore", `They get their state of revision ${count(revision)}.`);
  } catch (error) {
    if (!signal.aborted) say(error.message);
    return false;
  }
}

// compareFile compares entries with the store. It returns a function that writes them, if the user agrees.
export async function compareFile(entries, signal, progress) {
  const source = fromValues(entries);
  const plan = await compare(source, 0, signal, progress);
  return () => review(source, plan, "Import", "Keys that are not in the file stay as they are.");
}
