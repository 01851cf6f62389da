// Giving keys an earlier state, or that of a file. The member decides what is written and what is skipped.

import {call} from "./api.js";
import {name} from "./bytes.js";
import {ask, say} from "./dialog.js";
import {el} from "./dom.js";
import {count, many} from "./format.js";

const batchKeys = 128;
const batchBytes = 256 << 10; // every member accepts so many; a larger value goes alone
const listedKeys = 100;
const verbs = {CREATED: "create   ", OVERWRITTEN: "overwrite", DELETED: "delete   "};
const reasons = {
  LEASED: "it has or had a lease", COORDINATION: "it belongs to locks or reboots",
  CONFLICT: "somebody has changed it meanwhile", TOO_LARGE: "it is too large for one request",
};

// A source returns the request for the keys from a key on, and where they continue if it does not cover all.

const fromHistory = ({key, end = ""}, revision) => (from) => ({request: {key: btoa(from || key), range_end: btoa(end), revision}});

// fromValues needs the entries in the order of their keys.
function fromValues(entries) {
  const places = new Map(entries.map(({key}, i) => [key, i]));
  return (from) => {
    const values = [];
    let i = places.get(from) ?? 0;
    for (let bytes = 0; i < entries.length && values.length < batchKeys; i++) {
      const {key, value, lease} = entries[i];
      if ((bytes += key.length + value.length) > batchBytes && values.length > 0) break;
      values.push({key: btoa(key), value: btoa(value), leased: lease});
    }
    return {request: {values}, after: entries[i]?.key};
  };
}

// walk calls the member until all keys are done, and returns the sum of its answers. base is the revision that the user
// has seen, 0 for now. show gets the sum after each answer.
async function walk(source, base, dryRun, signal, show) {
  const sum = {base, same: 0, steps: 0, written: 0, skipped: 0, writes: [], skips: [], CREATED: 0, OVERWRITTEN: 0, DELETED: 0};
  let from = "";
  do {
    const {request, after} = source(from);
    const answer = await call("coord.v1/recovery/restore", {...request, base_revision: sum.base, dry_run: dryRun}, signal);
    const before = sum.written;
    for (const entry of answer.keys ?? []) {
      const [key, outcome] = [name(atob(entry.key), 100), entry.outcome.replace("RESTORE_OUTCOME_", "")];
      sum[outcome] = (sum[outcome] ?? 0) + 1;
      if (verbs[outcome] && sum.written++ < listedKeys) sum.writes.push(`${verbs[outcome]} ${key}\n`);
      if (!verbs[outcome] && (sum.skipped++ < listedKeys || outcome === "CONFLICT" && sum.CONFLICT <= listedKeys)) sum.skips.push(`${key}: ${reasons[outcome]}\n`);
    }
    sum.base = Number(answer.base_revision);
    sum.same += Number(answer.same ?? 0);
    sum.steps += sum.written > before;
    from = atob(answer.next_key ?? "") || after;
    show(sum);
  } while (from);
  return sum;
}

const listing = (label, lines, all) => all > 0 && el("pre", {class: "value", tabindex: 0, "aria-label": label}, lines, all > lines.length && "…");

const skippedOf = ({skips, skipped}) => skipped > 0 ? [`Skipped: ${many(skipped, "key")}.`, listing("Skipped keys", skips, skipped)] : [];

const compare = (source, base, signal, progress) =>
  walk(source, base, true, signal, ({same, written, skipped}) => progress(`Compared ${many(same + written + skipped, "key")}`));

// review shows what compare has found, and writes it if the user agrees. It returns true once that is done.
async function review(source, plan, action, text) {
  const same = `${count(plan.same)} the same.`;
  if (plan.written === 0) return ask({title: `Nothing to ${action.toLowerCase()}`, text: [`Nothing to write, ${same}`, ...skippedOf(plan)]});
  let done;
  const agreed = await ask({
    title: `${action} ${many(plan.written, "key")}?`, action, danger: plan.written > plan.CREATED,
    text: [`${count(plan.CREATED)} new, ${count(plan.OVERWRITTEN)} overwritten, ${count(plan.DELETED)} deleted, ${same} ${text}`,
      listing("Changes", plan.writes, plan.written), ...skippedOf(plan),
      `${plan.steps > 1 ? `This takes ${count(plan.steps)} steps, and programs see the states between them.` : "Programs that watch the keys act on this at once."} ` +
      "A key that somebody changes meanwhile is skipped."],
    run: async (_, signal, progress) => {
      try {
        done = await walk(source, plan.base, false, signal, ({written}) => progress(`${count(written)} of ${many(plan.written, "key")} are written, and stay so.`));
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
  return () => review(source, plan, "Import", "");
}
