// The screen Reboots: which machines are down, who is next, and why others wait.

import {call} from "./api.js";
import {fromText, label, toText} from "./bytes.js";
import {ask} from "./dialog.js";
import {button, cell, el, render, table} from "./dom.js";
import {above, firstLimit, followFleet, matching, restFactor, selection} from "./excerpt.js";
import {readCount, readDuration} from "./fields.js";
import {duration, many, moment, since, when} from "./format.js";
import {busiestGroup, choice, defaultGroup, noMachines, sizeOf, turnTo, worstProblem} from "./groups.js";
import {findings, inGroup, mostOnScreen, problemsOn} from "./problems.js";
import {start} from "./rollouts.js";
import {link} from "./route.js";
import {operatorRole, rebootKeys} from "./reserved.js";
import {requireUnchanged} from "./seen.js";
import {begin, load, orRole, toRead} from "./state.js";
import {term} from "./terms.js";
import {nameOf} from "./timeline.js";
import {showUpdates} from "./updates.js";

export const title = "Reboots";
export const letter = "r";

const historyLines = 30; // at first, and with each further page
const newestLines = 4; // the events of one reboot
const standings = {
  holds: ["slot", "", "It has a slot, so it may be down."],
  next: ["next", "warn", "It gets the next free slot."],
  waits: ["waits", "warn", "It is in the queue."],
  kept: ["not yet", "", "It needs a reboot or an update, but its window or something else forbids it now."],
  awaits: ["needs reboot", "warn", "It needs a reboot, and waits for a rollout."],
  updating: ["updating", "warn", "It has lost its slot, and lets its update end."],
  settled: ["up to date", "", "It needs no reboot."],
  missing: ["missing", "bad", "Its agent does not respond."],
  silent: ["silent", "warn", "Its agent does not respond. That may be due to the store."],
  failed: ["failed", "bad", "It has failed."],
  unhealthy: ["unhealthy", "bad", "Its health checks fail. Later stages wait until it has recovered and soaked again."],
  unknown: ["unknown", "warn", "Its agent cannot tell whether it needs a reboot."],
  absent: ["absent", "", "Only the history knows it."],
};
const phases = {
  held: "still up", draining: "moves its work elsewhere", updating: "installs updates", rebooting: "down", back: "back",
  verifying: "back, checks its health",
};
const events = {
  granted: "got a slot", rebooting: "reboots", back: "is back", failed: "has failed", returned: "is back and healthy",
  released: "released its slot", ended: "gave up", unlocked: "lost its slot", paused: "reboots were paused", resumed: "the pause was ended",
  forgotten: "was forgotten", hold: "was put on hold", unhold: "is not on hold any more",
};

export function show(main, {place, options: {machine, view}}) {
  const group = toText(place) || defaultGroup;
  if (view === "updates") return showUpdates(main, group);

  const signal = begin(draw);
  const needs = () => [toRead(rebootKeys), orRole(operatorRole)];
  const read = (what, request = {}) => call(`locksmith/v1/${what}`, {group, ...request}, signal);
  let lines = historyLines;

  const changes = followFleet(needs);
  const shown = selection(`reboots/${group}`, () => planned.reload());
  const planned = load(readPlan, {needs, restFactor, everyMillis: 4000}); // the stream of a frozen member is silent
  const history = load(readHistory, {needs, everyMillis: 4000}); // the stream does not notice a lost permission
  const explained = machine && load(() => read("explain", {machine: toText(machine)}), {needs, restFactor});

  // readPlan turns an address without a group to the group that needs attention most.
  async function readPlan() {
    if (!place && !machine) turnTo("reboots", (await worstProblem("reboots"))?.group ?? await busiestGroup(signal));
    return read("plan", shown.fields);
  }

  // readHistory reads only the newest events, if they continue a full page.
  async function readHistory(known = []) {
    if (known.length > lines) {
      const newest = await read("history", {lines: newestLines + 1});
      const overlap = known.findIndex((event) => JSON.stringify(event) === JSON.stringify(newest[0]));
      if (overlap >= 0) return [...known.slice(0, overlap), ...newest].slice(-lines - 1);
    }
    return read("history", {lines: lines + 1});
  }

  function draw() {
    render(main,
      el("div", {class: "title"}, el("h1", {}, title), planned.value && actions(group, planned.value)),
      el("p", {class: "lead"}, "Machines of a ", term("group"), " reboot in turn, so that enough of them are always up. ",
        el("a", {href: link("reboots", fromText(group), {view: "updates"})}, "See which are behind with updates")),
      changes.view(() => planned.view((plan) => [above(choice("reboots", plan.groups, group), findings(problemsOf(group))),
        sizeOf(plan) === 0 && !history.value?.length && !pauseOf(plan) ? history.view(() => noMachines(group)) : [
          above(summary(plan), needed(plan)),
          shown.search(sizeOf(plan) > firstLimit),
          el("div", {class: machine ? "split" : ""}, machines(plan, machine), machine && panel(explained, group)),
          shown.rest(matching(plan.machines), plan.more),
          !machine && [el("h2", {}, "History"), history.view((all) => [list(all.slice(-lines)), all.length > lines && button("Earlier events", earlier, "more")])]]])));
  }

  function earlier() {
    lines += historyLines;
    history.reload();
  }

  draw();
}

const pauseOf = ({standing, cluster}) => standing?.pause ?? cluster?.standing?.pause;
const limitOf = ({policy}) => policy?.max ?? 1;
const isAbsent = ({standing}) => standing === "missing" || standing === "silent";
const hasReason = ({reasons: all = []}, wanted) => all.some(({code}) => code === wanted);
const awaitsRollout = (m) => m.standing === "kept" && hasReason(m, "awaits-rollout");

// limitText names the limit that leaves the group the fewest slots, and says what fills it besides the group's own holders.
function limitText(plan) {
  // A member of the last release sends no such limit.
  const {group: owner, max, taken, without_slot: withoutSlot} = plan.limit ?? {group: plan.group, max: limitOf(plan)};
  const isOwn = owner === plan.group;
  const scope = isOwn ? "" : owner ? ` in the group ${label(owner)}` : " in the whole cluster";
  const used = isOwn || taken === 0 ? "" : `, and ${taken} ${taken === 1 ? "is" : "are"}`;
  const others = withoutSlot > 0 ? `${many(withoutSlot, "machine counts", "machines count")} as down without a slot. ` : "";
  const perZone = plan.limit?.per_zone ? `At most ${many(plan.limit.per_zone, "machine")} may be down in one zone. ` : "";
  const zones = plan.limit?.zones ? `Machines may be down in at most ${many(plan.limit.zones, "zone")}. ` : "";
  return ` At most ${many(max, "machine")} may be down at once${scope}${used}. ${others}${perZone}${zones}`;
}

function summary(plan) {
  const {machines: all, counts: {next = 0, waits = 0, missing = 0}} = plan;
  const of = (standing) => all.filter((m) => m.standing === standing);
  const down = of("holds");
  const waiting = [...of("next"), ...of("waits")];
  const paused = (who, pause) => pause && origin(`${who} paused`, pause);
  const now = down.length === 0 ? "No machine has a slot. " : `${down.map(nameOf).join(", ")} ${down.length === 1 ? "has" : "have"} a slot. `;
  const later = waiting.length === 0 ? `None waits${plan.awaiting_rollout > 0 ? " for one" : ""}.` : `${many(next + waits, "machine waits", "machines wait")}; ${nameOf(waiting[0])} is next.`;
  return el("div", {class: "summary"},
    el("p", {}, now, later, limitText(plan), stopOf(plan)),
    paused("The whole cluster is", plan.cluster?.standing?.pause), paused("Reboots are", plan.standing?.pause),
    plan.rollouts?.filter(awaitsCancel).map(({id, action}) => el("p", {},
      el("a", {href: link("rollouts", fromText(plan.group), {id})}, `${action === "update" ? "Update" : "Rollout"} ${id}`),
      " has expired while it was paused. Its machines do not reboot until you cancel it.")),
    missing > 0 && el("p", {}, `${many(missing, "machine is", "machines are")} missing. `,
      `Missing machines ${plan.policy?.count_missing ? "count" : "do not count"} as down.`));
}

// needed says whether the group reboots only in rollouts, and offers one to the machines that wait for it.
function needed({group, policy, awaiting_rollout: length}) {
  return (policy?.rollouts_only || length > 0) && el("div", {class: "summary bar"},
    el("p", {class: "grow"}, policy?.rollouts_only && ["This group reboots ", term("rolloutsOnly", "only in rollouts"), ". "],
      length > 0 ? el("strong", {}, `${many(length, "machine needs", "machines need")} a reboot.`) : "No machine waits for one."),
    length > 0 && button(length === 1 ? "Reboot it…" : "Reboot them…", () => start(group, {needed: true}), "primary"));
}

const isInLine = (m) => ["next", "waits", "kept"].includes(m.standing) && m.state !== "updating";

function machines({group, machines: all, each_ns: each}, chosen) {
  const turnOf = (m) => awaitsRollout(m) ? el("span", {class: "note"}, "needs a rollout") : isInLine(m) && expected(m.expected, each);
  return table("cards", ["Machine", "Now", "Why", term("turn", "Expected turn"), ""], matching(all).map((m) => {
    const [text, kind, meaning] = standingOf(m);
    const began = awaitsRollout(m) && m.wanted_since || m.since;
    const isPlain = awaitsRollout(m) && m.reasons.length === 1; // the line above the table gives that reason
    return el("tr", {class: [m.id, m.hostname ?? ""].map(fromText).includes(chosen) && "chosen"},
      el("th", {scope: "row"}, el("a", {href: link("reboots", fromText(group), {machine: fromText(m.id)})}, el("bdi", {}, nameOf(m))),
        m.zone && el("div", {class: "note"}, el("bdi", {}, label(m.zone)))),
      cell("Now", el("span", {class: `tag ${kind}`, title: meaning}, text), m.standing === "holds" && ` ${phaseOf(m)}`,
        began && m.standing !== "settled" && el("span", {class: "note", title: moment(began)}, ` for ${since(began)}`)),
      cell("Why", m.wanted && !m.record?.failed && el("div", {}, wish(m)), !isPlain && reasons(group, m).map((why) => el("div", {class: "note"}, el("bdi", {}, why)))),
      cell("Expected turn", turnOf(m)),
      el("td", {class: "actions"}, m.standing === "holds" && button("Unlock…", () => unlock(group, m, all.find(({standing}) => standing === "waits")), "quiet danger"),
        isAbsent(m) && button("Forget…", () => forget(group, m), "quiet danger"),
        (m.hold || m.standing !== "holds" && !isAbsent(m)) && holdButton(group, m)));
  }));
}

// wish says why a machine needs a reboot or an update, and since when.
const wish = (m) => [el("bdi", {}, m.wanted), m.wanted_since && el("span", {class: "note"}, ` since ${moment(m.wanted_since)}`)];

function standingOf(m) {
  if (m.state === "updating" && !m.record) return standings.updating;
  if (m.undecided) return standings.unknown;
  if (m.record?.failed || (m.failed && !isAbsent(m))) return standings.failed;
  if (m.unhealthy && m.standing === "settled") return standings.unhealthy;
  if (awaitsRollout(m)) return standings.awaits;
  return standings[m.standing] ?? [m.standing, "", ""];
}

function phaseOf(m) {
  const {phase, record} = m;
  if (record?.failed) return "has kept its slot";
  if (record?.home) return "restarts a service";
  if (record?.updated && phase === "verifying") return "checks its health after its update";
  return record?.stayed_up && phase === "verifying" ? "has not rebooted, checks its health" : phases[phase] ?? phase;
}
const release = (name, now, before) => now && el("p", {}, `${name}: `, el("bdi", {}, now),
  before && el("span", {class: "note"}, "; before its last reboot ", el("bdi", {}, before)));
const problemsOf = (group) => problemsOn("reboots").filter(inGroup(group));

// reasons leaves out what a problem above the table says.
function reasons(group, m) {
  const told = problemsOf(group).slice(0, mostOnScreen).find(({subject}) => subject === nameOf(m));
  return [...m.why ?? [], m.opens && `it opens ${when(m.opens)}`].filter((why) => why && !told?.cause.includes(why));
}

function expected(at, nanos) {
  if (!at) return el("span", {class: "note"}, nanos ? "cannot be foreseen" : "not known yet");
  return el("span", {title: nanos && `A reboot usually takes ${duration(nanos / 1e9)}.`}, when(at));
}

function panel(explained, group) {
  return el("section", {class: "panel", "aria-label": "Chosen machine"},
    el("div", {class: "title"}, el("h2", {}, el("bdi", {}, explained.value ? nameOf(explained.value) : "Machine")),
      el("a", {class: "close", href: link("reboots", fromText(group)), "aria-label": "Close this machine"}, "×")),
    explained.view((m) => [el("p", {}, standingOf(m)[2]), m.wanted && el("p", {}, "Reason: ", wish(m)),
      reasons(group, m).length > 0 && el("p", {}, "Now: ", el("bdi", {}, reasons(group, m).join("; "))),
      release("Kernel", m.kernel, m.kernel_before), release("System", m.os, m.os_before),
      m.updated && el("p", {}, `Its last update ended ${moment(m.updated)}.`),
      m.last_seen && el("p", {}, `Last seen ${moment(m.last_seen)}.`),
      el("h3", {}, "What happened to it"), list(m.history ?? [])]));
}

function list(history) {
  if (history.length === 0) return el("p", {class: "note"}, "Nothing yet.");
  return el("ol", {class: "log"}, [...history].reverse().map(({time, hostname, id, event, updated, by, reason}) => el("li", {},
    el("time", {class: "note", datetime: time}, moment(time)), " ",
    (hostname || id) && el("strong", {}, el("bdi", {}, nameOf({hostname, id}))), ` ${events[event] ?? event}`,
    updated && event === "returned" && " after its update",
    reason && [": ", el("bdi", {}, reason)], by && by !== "locksmithd" && el("span", {class: "note"}, " by ", el("bdi", {}, by)))));
}

function actions(group, plan) {
  return el("div", {class: "actions"},
    plan.standing?.pause ? button("Resume…", () => resume(group, false, plan.standing), "primary") : button("Pause…", () => pause(group, false)),
    plan.cluster?.standing?.pause ? button("Resume the cluster…", () => resume(group, true, plan.cluster.standing), "primary") : button("Pause the cluster…", () => pause(group, true)),
    button("Set the limit…", () => setLimit(group, limitOf(plan))));
}

// planOf returns an excerpt of a plan that includes the machines with an id or name, if one is given.
export const planOf = (group, find) => call("locksmith/v1/plan", find ? {group, find} : {group, limit: 0});

export const awaitsCancel = ({binds}) => binds?.code === "rollout-expired";

// stopOf says what keeps all machines of a plan from rebooting, if anything does.
export function stopOf(plan) {
  const stops = [
    plan.cluster?.standing?.pause && "the whole cluster is paused",
    plan.standing?.pause && `the group ${label(plan.group)} is paused`,
    limitOf(plan) === 0 && "the group's limit is 0",
    plan.cluster?.policy?.max === 0 && "the cluster's limit is 0",
    plan.damaged?.some(({id}) => id) && "a record cannot be read",
    plan.closed,
  ].filter(Boolean);
  return stops.length > 0 ? `No machine gets a slot now: ${stops.join("; ")}.` : "";
}

// changing returns the run of a question that changes a group. isDone gets the plan and the answers. news gets the plan after
// the change.
const changing = (group, what, request, isDone, news) => (fields, {change}) => change({
  send: () => call(`locksmith/v1/${what}`, {...request, ...fields}),
  check: async () => isDone(await planOf(group, request.machine), fields),
  news: async () => {
    const plan = await planOf(group, request.machine);
    const isEmpty = request.group && !request.machine && sizeOf(plan) === 0; // its name may be mistyped
    return [news(plan), stopOf(plan), isEmpty && `The group ${label(group)} has no machines.`].filter(Boolean).join(" ");
  },
});

const reasonField = {label: "Reason", required: true, maxlength: 300};
const scopeOf = (group, isCluster) => isCluster ? {cluster: true} : {group};
const standingIn = (plan, isCluster) => (isCluster ? plan.cluster : plan)?.standing;
const pauseIn = (plan, isCluster) => standingIn(plan, isCluster)?.pause;
const machineIn = ({machines: all = []}, m) => all.find(({id, hostname}) => id === m.id && hostname === m.hostname);

// requireSameMachine refuses an action on a machine whose standing or slot has changed.
async function requireSameMachine(group, shown) {
  const factsOf = (m) => [isAbsent(m) || m.standing, {...m.record, note: undefined, refused: undefined}];
  const current = machineIn(await planOf(group, shown.id), shown);
  requireUnchanged(shown, current, factsOf, `The state of ${nameOf(shown)} has changed meanwhile`);
}

const pause = (group, isCluster) => ask({
  title: `Pause reboots of ${isCluster ? "the whole cluster" : label(group)}?`, action: "Pause", fields: {reason: reasonField},
  text: "No further machine reboots. Those that are down come back as usual.",
  run: changing(group, "pause", scopeOf(group, isCluster), (plan, {reason}) => pauseIn(plan, isCluster)?.reason.startsWith(reason),
    (plan) => pauseIn(plan, isCluster) ? "Reboots are paused." : "Somebody has ended the pause already."),
});

// origin says who began a pause or a hold, when and why. The question that ends one shows it, and sends its time as since.
export const origin = (what, {by, reason, since: began}) =>
  el("p", {}, `${what} since ${moment(began)}, by `, el("bdi", {}, by), reason && [": ", el("bdi", {}, reason)]);

const joinedPauseCode = 6; // of the refusal to end several pauses without force

// askToResume shows a question that ends a pause. If the member refuses because the pause has joined another, it asks again.
export async function askToResume(shown, question) {
  let isJoined = false;
  const run = (fields, tools) => question.run(fields, tools).catch((error) => {
    isJoined = error.code === joinedPauseCode;
    if (!isJoined) throw error;
  });
  await ask({...question, run});
  if (!isJoined) return;

  await ask({
    title: "End more than one pause?", action: "End all", danger: true,
    text: [origin("Paused", shown), "These pauses can only end together. Continue only if none of the reasons applies any more."],
    run: (_, tools) => question.run({force: true}, tools),
  });
}

// A resume also resets the circuit breaker, which goes on counting during a pause.
const resume = (group, isCluster, shown) => askToResume(shown.pause, {
  title: `Resume reboots of ${isCluster ? "the whole cluster" : label(group)}?`, action: "Resume",
  text: [origin("Paused", shown.pause),
    shown.failures > 0 && el("p", {class: "warn"}, `${many(shown.failures, "machine has", "machines have")} failed in a row. This resets that count.`),
    `The next machine may reboot at once, unless ${isCluster ? "its group has a pause of its own" : "the whole cluster is paused"}.`],
  async run(fields, question) {
    const current = standingIn(await planOf(group), isCluster) ?? {};
    requireUnchanged(shown, current, ({failures = 0}) => failures, "Machines have failed or come back meanwhile");

    return changing(group, "resume", {...scopeOf(group, isCluster), since: shown.pause.since}, (plan) => !pauseIn(plan, isCluster),
      (plan) => stopOf(plan) ? `The pause of the ${isCluster ? "cluster" : "group"} has ended.` : `Reboots of ${label(group)} continue.`)(fields, question);
  },
});

const readLimit = (text) => readCount(text).then(({value, says}) => ({value: Number(value), says}));

const setLimit = (group, max) => ask({
  title: `How many machines of ${label(group)} may be down at once?`, action: "Set the limit", text: "0 stops all reboots.",
  fields: {max: {label: "Machines", value: max, required: true, read: readLimit}},
  run: changing(group, "set-max", {group, old_max: max}, (plan, fields) => limitOf(plan) === fields.max, (plan) => `The limit is ${many(limitOf(plan), "machine")}.`),
});

const unlock = (group, m, next) => ask({
  title: `Take the slot of ${nameOf(m)} away?`, action: "Unlock", danger: true, fields: {reason: reasonField},
  text: [m.phase === "updating" && el("p", {class: "warn"}, "This does not stop the update. The machine may be out of service together with the next one."),
    next && el("p", {class: "warn"}, el("bdi", {}, nameOf(next)), " is first in the queue, and may meet the same fault."),
    "Another machine may reboot then. Do this only if this one is back, or will not come back."],
  async run(fields, question) {
    await requireSameMachine(group, m);
    return changing(group, "unlock", {group: m.record?.group ?? group, machine: m.id, fence: m.record?.fence},
      (plan) => machineIn(plan, m)?.record?.fence !== m.record?.fence,
      (plan) => machineIn(plan, m)?.record ? `${nameOf(m)} has lost that slot, and has another one.` : `${nameOf(m)} has no slot.`)(fields, question);
  },
});

// holdButton puts a machine on hold, or ends its hold.
export function holdButton(group, m) {
  const holdIn = (plan) => plan.schedule?.holds?.find(({id}) => id === m.id);
  const news = (plan) => holdIn(plan) ? `${nameOf(m)} is on hold until ${when(holdIn(plan).until)}.` : `${nameOf(m)} is not on hold.`;
  const hold = () => ask({
    title: `Hold ${nameOf(m)}?`, action: "Hold", text: "It gets no slot during that time. Later stages wait for it.",
    fields: {for: {label: "For, such as 90m, 12h or 7d", value: "1d", required: true, read: readDuration}, reason: {...reasonField, maxlength: 200}},
    run: changing(group, "hold", {group, machine: m.id}, (plan, {reason}) => holdIn(plan)?.reason === reason, news),
  });
  const end = () => ask({
    title: `End the hold of ${nameOf(m)}?`, action: "End the hold", text: [origin("On hold", m.hold), "It may get a slot at once."],
    run: changing(group, "unhold", {group, machine: m.id, since: m.hold.since}, (plan) => !holdIn(plan), news),
  });
  return m.hold ? button("End hold…", end, "quiet") : button("Hold…", hold, "quiet");
}

const forget = (group, m) => ask({
  title: `Forget ${nameOf(m)}?`, action: "Forget", danger: true, fields: {reason: reasonField},
  text: "No other machine waits for it then. If its agent returns, it is listed again.",
  async run(fields, question) {
    await requireSameMachine(group, m);
    const hasClone = (await planOf(group, m.id)).machines.some(({id, hostname}) => id === m.id && hostname !== m.hostname);
    return changing(group, "forget", {group, machine: hasClone ? m.hostname : m.id}, (plan) => !machineIn(plan, m),
      (plan) => machineIn(plan, m) ? `${nameOf(m)} is listed again.` : "The machine is forgotten.")(fields, question);
  },
});
