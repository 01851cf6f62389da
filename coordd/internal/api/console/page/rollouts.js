// The screen Rollouts: how far a rollout is, when it will end, and which machine needs a person.

import {call} from "./api.js";
import {fromText, label, toText} from "./bytes.js";
import {ask, remarksOf} from "./dialog.js";
import {button, cell, el, render, table} from "./dom.js";
import {above, followFleet, matching, restFactor, selection} from "./excerpt.js";
import {readFuture, readList} from "./fields.js";
import {count, many, moment, when} from "./format.js";
import {busiestGroup, choice, defaultGroup, locksmithctl, noMachines, sizeOf, turnTo, worstProblem} from "./groups.js";
import {askToResume, awaitsCancel, dated, holdButton, origin, planOf, stopOf} from "./plan.js";
import {findings, inGroup, problemsOn} from "./problems.js";
import {go, link} from "./route.js";
import {operatorRole, rebootKeys, rolloutKeys} from "./reserved.js";
import {requireUnchanged} from "./seen.js";
import {begin, empty, load, orRole, quoted, toRead} from "./state.js";
import {term} from "./terms.js";
import {nameOf, timeline} from "./timeline.js";

export const title = "Rollouts";
export const letter = "o";

const mostListed = 20; // rows of a table at first, and names in a sentence
const kinds = {done: "good", paused: "warn", stuck: "warn", refused: "warn", missing: "warn", failed: "bad", expired: "bad"};
const reasonField = {label: "Reason", required: true, maxlength: 200};
const results = {running: ["running", ""], failed: ["failed", "bad"], succeeded: ["succeeded", ""], "needs-reboot": ["needs reboot", "warn"]};
const choices = {reboot: "Reboot", needed: "Reboot only machines that need a reboot", update: "Update, and reboot if needed", restart: "Restart a service"};

export function show(main, {place, options}) {
  const group = toText(place) || defaultGroup;
  const signal = begin(draw);
  const needs = () => [toRead(rebootKeys), toRead(rolloutKeys), orRole(operatorRole)];
  const most = {problems: mostListed, updates: mostListed}; // rows

  const changes = followFleet(needs);
  const shown = selection(`rollouts/${group}/${options.id}`, () => chosen.reload());
  const chosen = load(read, {needs, restFactor, everyMillis: 4000}); // a machine that does not return changes no key
  // The member reads the whole fleet for each piece. So only the chosen rollout follows every change, and brings the groups along.
  const chosenID = () => chosen.problem ? null : chosen.value && chosen.value.id; // undefined until that is known
  const all = load(() => call("locksmith/v1/rollout/list", {group}, signal), {needs, restFactor, everyMillis: 30_000, versionOf: chosenID});
  const planned = load(() => call("locksmith/v1/plan", {group, limit: 0}, signal),
    {restFactor, versionOf: (version) => chosenID() === null || planned.problem ? version : undefined});

  // read returns the rollout of the address. Without an ID, that is the newest one that is not over, or else the newest. An
  // address without a group turns to the rollout with the worst problem, or to such a rollout of any group, or to the busiest group.
  async function read() {
    const status = (request) => call("locksmith/v1/rollout/status", {...request, ...shown.fields}, signal);
    const where = place ? {group} : {};
    if (options.id) return status({...where, id: options.id});
    const worst = !place && await worstProblem("rollouts");
    if (worst?.subject) {
      turnTo("rollouts", worst.group, {id: worst.subject});
      return status({id: worst.subject});
    }
    const found = await status(where).catch(async (error) => {
      if (error.code === 5) return null;
      if (error.code !== 9) throw error;
      const listed = await call("locksmith/v1/rollout/list", where, signal); // several are not over
      return status({id: (listed.find(({state}) => !["done", "canceled", "expired"].includes(state)) ?? listed[0]).id});
    });
    if (!place) turnTo("rollouts", found?.group ?? await busiestGroup(signal));
    return found;
  }

  // otherProblems leaves out the chosen rollout if that lists its problems itself, with their buttons.
  function otherProblems() {
    const listed = chosen.value?.problems?.length > 0 && chosen.value.id;
    return problemsOn("rollouts").filter(inGroup(group)).filter(({subject}) => subject !== listed);
  }

  // changing returns the run of a question that changes a rollout. isDone gets its status and the answers.
  // requireSame, if there is one, gets the status before the change.
  const changing = (route, request, isDone, done, requireSame) => async (fields, {change}) => {
    const readStatus = () => statusOf(request.id, request.machines?.[0]);
    if (requireSame) requireSame(await readStatus());

    return change({
      send: () => call(`locksmith/v1/rollout/${route}`, {group, ...request, ...fields}),
      check: async () => isDone(await readStatus(), fields),
      news: () => {
        chosen.reload();
        return news(request.id, done);
      },
    });
  };

  function showProblems() {
    most.problems = Infinity;
    draw();
  }

  function showUpdates() {
    most.updates *= 4;
    shown.change({limit: Math.max(shown.fields.limit, most.updates)});
  }

  function draw() {
    render(main,
      el("div", {class: "title"}, el("h1", {}, title), actions(group, chosen.value, changing)),
      el("p", {class: "lead"}, "A rollout reboots or updates machines of a ", term("group"), ", or restarts a service on them, within the group's limits."),
      above(choice("rollouts", chosen.value?.groups ?? planned.value?.groups, group), findings(otherProblems())),
      changes.view(() => chosen.view((rollout) => rollout ? [summary(rollout),
        above(problems(rollout, most.problems, showProblems, changing)),
        picture(rollout, shown, changing), updates(rollout, most.updates, showUpdates), outcome(rollout)]
        : planned.view((plan) => noRollout(group, plan)))),
      all.value?.length > 1 && [el("h2", {}, "Rollouts of this group"), list(all.value, chosen.value)]);
  }

  draw();
}

function noRollout(group, plan) {
  if (sizeOf(plan) === 0) return noMachines(group, "This group has had no rollout. ");
  return empty("This group has had no rollout. Start one here, or with this command, which reboots all its machines in turn:",
    `${locksmithctl(group)} rollout start --reason 'a new kernel'`);
}

const tag = (state) => el("span", {class: `tag ${kinds[state] ?? ""}`}, state);
const actionOf = ({unit, update}) => update ? "Update" : unit ? `Restart of ${unit}` : "Reboot";
const nounOf = (r) => r?.update ? "update" : "rollout";
const decided = (what, {by, reason}) => el("bdi", {}, `${what} by ${by}`, reason && `: ${reason}`);
const machineLink = ({group}, m) => el("a", {href: link("reboots", fromText(group), {machine: fromText(m.id)}), title: nameOf(m)}, el("bdi", {}, nameOf(m)));
const few = ({count: all, first}) => first.join(", ") + (all > first.length ? ` and ${count(all - first.length)} more` : "");

function expectedEnd({expected_end: end, unforeseen}) {
  return unforeseen ? el("bdi", {}, `The end is unknown, because of ${few(unforeseen)}. At the earliest ${when(end)}.`) : `Expected end: ${when(end)}.`;
}

function summary(r) {
  const {done, skipped} = r.counts;
  const {untried} = r;
  return el("section", {class: "panel", "aria-label": "Rollout"},
    el("div", {class: "title"}, el("h2", {}, el("bdi", {}, actionOf(r)), r.reason && [": ", el("bdi", {}, r.reason)]), tag(r.state)),
    el("progress", {max: r.machines, value: done + skipped, "aria-label": "Machines that are done"}),
    el("p", {}, el("bdi", {}, r.summary), ". ", r.expected_end && expectedEnd(r),
      r.state === "paused" && decided("Paused", r.paused), r.canceled && decided("Cancelled", r.canceled),
      r.restored && r.state === "canceled" && "The store was restored since it began."),
    r.notes?.map((note) => el("p", {}, el("bdi", {}, note))),
    untried && el("p", {class: "warn"}, `${many(untried.count, "machine")} got a version of a package that no canary has run: `, el("bdi", {}, few(untried))),
    el("div", {class: "facts note"}, el("code", {}, r.id), el("span", {}, "by ", el("bdi", {}, r.by)), el("span", {}, `from ${moment(r.begins)}`),
      el("span", {}, r.ended ? `until ${moment(r.ended)}` : `expires ${when(r.expires)}`)));
}

function problems(r, most, showAll, changing) {
  const {problems: all = []} = r;
  const machineOf = (p) => r.targets.find((m) => m.id === p.id && m.hostname === p.hostname);
  return all.length > 0 && [table("cards", ["Needs an operator", "Why", "What helps", ""], all.slice(0, most).map((p) =>
    el("tr", {"data-key": `${p.id} ${p.hostname} ${p.kind}`},
      el("th", {scope: "row"}, p.id ? machineLink(r, p) : el("a", {href: link("reboots", fromText(r.group))}, "The group"), tag(p.kind)),
      cell("Why", el("bdi", {}, p.why)),
      cell("What helps", p.advice?.map(({when: condition, command}) => el("div", {}, el("span", {class: "note"}, `${condition}: `), el("code", {}, el("bdi", {}, command))))),
      el("td", {}, machineOf(p) && machineActions(r, machineOf(p), changing))))),
  all.length > most && el("div", {class: "bar"}, button("Show all", showAll),
    el("span", {class: "note"}, `${many(all.length - most, "more machine needs", "more machines need")} a person.`))];
}

function picture(r, shown, changing) {
  const head = (m) => machineLink(r, m);
  const details = (m) => el("div", {class: "bar"}, el("span", {title: m.why}, tag(m.stuck ? "stuck" : m.state)),
    m.state === "done" && !r.unit ? el("bdi", {class: "note wide"}, m.kernel) : m.held && el("span", {class: "note"}, "held"),
    m.state === "waiting" && !m.stuck && machineActions(r, m, changing));
  const machines = matching(r.targets);
  return [shown.search(r.machines > mostListed), timeline(r, machines, {head, details, find: shown.fields.find}), shown.rest(machines, r.more)];
}

// updates says what the update has changed on each machine. Failures come first, then packages that no canary has run.
function updates(r, most, showMore) {
  const rank = ({state, update}) => state === "failed" || update.result === "failed" ? 0 : update.untried ? 1 : 2;
  const all = matching(r.targets).filter(({update}) => update).sort((a, b) => rank(a) - rank(b));
  return all.length > 0 && [el("h2", {}, "What has changed"),
    table("cards updates", ["Machine", "Update", term("packages", "Packages"), "Kernel", "Rebooted"], all.slice(0, most).map((m) =>
      el("tr", {"data-key": `${m.id} ${m.hostname}`}, el("th", {scope: "row"}, machineLink(r, m)),
        cell("Update", resultOf(m)), cell("Packages", packagesOf(m.update)), cell("Kernel", kernelOf(m)), cell("Rebooted", rebootOf(m.update))))),
    r.updates > Math.min(most, all.length) && button(`Show more of the ${count(r.updates)} machines`, showMore, "more")];
}

function resultOf({state, update: {result, unit}}) {
  const [text, kind] = results[result] ?? [result, ""];
  return [el("span", {class: `tag ${kind}`}, text), result === "failed"
    ? el("div", {}, el("span", {class: "note"}, "to see its log, there: "), el("code", {}, el("bdi", {}, `journalctl -u ${quoted(label(unit))}`)))
    : state === "failed" && el("span", {class: "bad"}, " but the machine has failed")];
}

function packagesOf({result, packages, untried}) {
  if (!packages) return result !== "running" && el("span", {class: "note"}, "unknown");
  const names = ({count: all, first = []}) => el("ul", {}, first.map((name) => el("li", {}, el("code", {}, el("bdi", {}, label(name))))),
    all > first.length && el("li", {class: "note"}, `and ${count(all - first.length)} more`));
  return [packages.count > 0 ? el("details", {}, el("summary", {}, many(packages.count, "package")), names(packages)) : "none",
    untried && el("details", {class: "warn"}, el("summary", {}, el("span", {class: "tag warn"}, `${count(untried.count)} that no canary has run`)), names(untried))];
}

const kernelOf = ({kernel, kernel_before: before}) => kernel && [el("bdi", {}, label(kernel)),
  before && before !== kernel && el("span", {class: "note"}, ", was ", el("bdi", {}, label(before)))];
const rebootOf = ({rebooted, result}) => rebooted ? "yes" : result === "needs-reboot" ? "not yet" : result !== "running" && "no";

function outcome({kernels = [], left_out: leftOut = []}) {
  return [
    kernels.length > 0 && [el("h2", {}, "Kernels"), kernels.map(({kernel, machines}) =>
      el("p", {}, el("code", {}, el("bdi", {}, kernel || "unknown")), ` on ${many(machines.count, "machine")}: `, el("bdi", {class: "note"}, few(machines))))],
    leftOut.length > 0 && [el("h2", {}, "Left out"), leftOut.map(({why, machines}) =>
      el("p", {}, el("bdi", {}, few(machines)), ": ", el("bdi", {class: "note"}, why)))]];
}

function list(listed, chosen) {
  const rollouts = listed.map((r) => r.id === chosen?.id ? chosen : r);
  return table("cards", ["Rollout", "What", "State", "Machines", "From"], rollouts.map((r) => el("tr", {class: r.id === chosen?.id && "chosen"},
    el("th", {scope: "row"}, el("a", {href: link("rollouts", fromText(r.group), {id: r.id})}, el("code", {}, r.id))),
    cell("What", el("bdi", {}, actionOf(r)), r.reason && [": ", el("bdi", {}, r.reason)]),
    cell("State", tag(r.state)), cell("Machines", el("bdi", {}, r.summary)), cell("From", moment(r.begins)))));
}

const statusOf = (id, find) => call("locksmith/v1/rollout/status", find ? {id, find} : {id, limit: 0});

// news says how a rollout is after a change, and what stops its machines.
async function news(id, done = "") {
  const r = await statusOf(id);
  const state = r.state === "failed" ? "has failed" : `is ${r.state}`;
  return dated(done, `The ${nounOf(r)} ${state}: ${r.summary}.`, !r.ended && stopOf(await planOf(r.group)));
}

function actions(group, r, changing) {
  const whole = (route, isDone, question, requireSame) => () => ask({...question, run: changing(route, {id: r.id}, isDone, undefined, requireSame)});
  const requireSamePause = (current) => requireUnchanged(r, current, ({paused}) => paused, `Somebody has paused or resumed this ${nounOf(r)} meanwhile`);
  const noun = nounOf(r);
  const begun = r?.update ? "An update that runs is not interrupted. Machines that are down come back as usual." : "Those that are down come back as usual.";
  const pause = whole("pause", ({paused}, {reason}) => paused?.reason?.startsWith(reason), {
    title: `Pause this ${noun}?`, action: "Pause", fields: {reason: reasonField},
    text: `No further machine begins. ${begun}`,
  });
  const resume = () => askToResume({...r.paused, since: r.paused.at}, {
    title: `Resume this ${noun}?`, action: "Resume",
    text: [origin("Paused", {...r.paused, since: r.paused.at}), "The next machine may begin at once."],
    run: changing("resume", {id: r.id, since: r.paused.at}, ({state}) => state !== "paused"),
  });
  const cancel = whole("cancel", ({canceled}) => canceled, {
    title: `Cancel this ${noun}?`, action: `Cancel the ${noun}`, danger: true, fields: {reason: reasonField},
    text: `No further machine begins, and this cannot be undone. ${begun} Those with a request of their own may reboot.`,
  }, requireSamePause);
  return el("div", {class: "actions"},
    r && !r.ended && [r.state === "paused" ? button("Resume…", resume, "primary") : button("Pause…", pause), button("Cancel…", cancel, "danger")],
    r && awaitsCancel(r) && button("Cancel…", cancel, "danger"),
    button("Start…", () => start(group), (!r || r.ended) && "primary"));
}

function machineActions(r, m, changing) {
  const find = ({targets}) => targets.find(({name}) => name === m.name);
  function requireSame(status) {
    const current = find(status);
    requireUnchanged(m, current, ({state, attempt}) => [state, attempt], `${nameOf(m)} has changed meanwhile, and its state is now “${current?.state}”`);
  }

  const about = (route, isDone, done, question) => () => ask({
    ...question,
    run: changing(route, {id: r.id, machines: [m.name]}, (status) => Boolean(find(status)) && isDone(find(status)), done, requireSame),
  });
  const retry = about("retry", ({attempt}) => attempt > m.attempt, `${nameOf(m)} gets another attempt.`, {
    title: `Try ${r.update ? "the update of " : ""}${nameOf(m)} again?`, action: "Retry", text: "It may begin at once.",
  });
  const skip = about("skip", ({state}) => state === "skipped", `${nameOf(m)} is left out.`, {
    title: `Continue without ${nameOf(m)}?`, action: "Skip", fields: {reason: reasonField},
    text: [`This ${nounOf(r)} leaves it out. If it has a slot, it keeps that.`, m.state === "updating" && "This does not stop the update that runs there."],
  });
  return !r.ended && el("div", {class: "actions"},
    m.state === "failed" && button("Retry…", retry, "quiet"),
    (m.held || m.state === "waiting" && !m.stuck) && holdButton(r.group, m),
    button("Skip…", skip, "quiet"));
}

// requestOf returns the request for the answers to the first question of start.
function requestOf(group, {what, ...fields}) {
  if (what === choices.restart && !fields.restart) throw new Error("Name the service to restart.");
  if (what !== choices.restart && fields.restart) throw new Error(`Choose "${choices.restart}", or name no service.`);
  const all = {group, ...fields, update: what === choices.update, needed: what === choices.needed};
  return Object.fromEntries(Object.entries(all).filter(([, value]) => value));
}

// start asks twice. The second question names the machines that a dry run has found. With needed, it only offers to reboot the
// machines that need it.
export async function start(group, {needed} = {}) {
  const listed = () => call("locksmith/v1/rollout/list", {group});
  let request;
  let preview;
  let plan; // of the group, at the time of the preview
  let earlier; // IDs of the group's rollouts
  const isChosen = await ask({
    title: `Start a rollout in ${label(group)}`, action: "Show the machines",
    fields: {
      reason: reasonField,
      what: {label: "What to do", options: needed ? [choices.needed] : Object.values(choices)},
      ...!needed && {restart: {label: "Service to restart, such as nginx.service", placeholder: "None"}},
      machines: {label: "Machines", placeholder: "All", read: readList},
      zones: {label: "Zones", placeholder: "All", read: readList},
      kernel: {label: "Only those that do not run this kernel yet", placeholder: "None"},
      at: {label: "Not before, such as tomorrow 2am", placeholder: "Now", read: readFuture},
    },
    async run(fields) {
      request = requestOf(group, fields);
      preview = await call("locksmith/v1/rollout/start", {...request, dry_run: true, limit: mostListed});
      plan = await planOf(group);
      earlier = (await listed()).map(({id}) => id);
    },
  });
  if (!isChosen) return;
  if (preview.state === "done") return ask({title: "Nothing to do", text: `No rollout was started: ${preview.summary}.`});
  await ask({
    title: `${preview.unit ? `Restart ${preview.unit} on` : actionOf(preview)} ${many(preview.machines, "machine")}?`, action: "Start", danger: true,
    text: [few({count: preview.machines, first: preview.targets.slice(0, mostListed).map(nameOf)}), `It begins ${when(preview.begins)}.`,
      preview.update && "Each machine is drained, runs its update, and reboots only if it then needs that.",
      ...(preview.left_out ?? []).map(({why, machines}) => el("p", {class: "note"}, el("bdi", {}, `Left out: ${few(machines)}: ${why}.`))),
      ...remarksOf(preview),
      ...(preview.problems ?? []).slice(0, 5).map((p) => el("p", {class: "warn"}, el("bdi", {}, `${p.id ? nameOf(p) : "The group"}: ${p.why}`)))],
    async run(_, {signal, change}) {
      requireUnchanged(plan, await planOf(group), (one) => Boolean(stopOf(one)), "The reboots of this group have been stopped or resumed meanwhile");
      const {id} = await change({
        send: () => call("locksmith/v1/rollout/start", {...request, selection: preview.selection}),
        check: async () => (await listed()).find((r) => !earlier.includes(r.id) && r.reason === preview.reason),
        news: async (started) => started.id ? news(started.id) : `Nothing to do: ${started.summary}.`,
      });
      if (id && !signal.aborted) go(link("rollouts", fromText(group), {id}));
    },
  });
}
