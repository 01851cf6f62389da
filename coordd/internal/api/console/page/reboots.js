// The screen Reboots: which machines are down, who is next, and why others wait.

import {call} from "./api.js";
import {fromText, label, toText} from "./bytes.js";
import {ask, remarksOf} from "./dialog.js";
import {button, cell, el, render, table} from "./dom.js";
import {above, firstLimit, followFleet, matching, restFactor, selection} from "./excerpt.js";
import {readCount} from "./fields.js";
import {duration, many, moment, since, when} from "./format.js";
import {busiestGroup, choice, defaultGroup, isEmpty, noMachines, sizeOf, turnTo, worstProblem} from "./groups.js";
import {askToResume, awaitsCancel, changing, holdButton, limitOf, origin, planOf, reasonField, stopOf} from "./plan.js";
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

// The member sums each machine up as 'locksmithctl plan' does. These tables only add colours and explanations.
const conditions = {
  holds: ["", "It has a slot, so it may be down."],
  next: ["warn", "It gets the next free slot."],
  waits: ["warn", "It is in the queue."],
  blocked: ["", "It needs a reboot or an update, and is not in the queue."],
  "needs reboot": ["warn", "It needs a reboot, and waits for a rollout."],
  idle: ["", "It needs no reboot."],
  missing: ["bad", "Its agent does not respond."],
  silent: ["warn", "Its agent does not respond. That may be due to the store."],
  failed: ["bad", "It has failed."],
  unhealthy: ["bad", "Its health checks fail. Later stages wait until it has recovered and soaked again."],
  unknown: ["warn", "Its agent cannot tell whether it needs a reboot."],
  absent: ["", "Only the history knows it."],
};
const activities = {
  held: "a slot, and may be down", // after 'lock', or for a FleetLock client, nobody reports what the machine does
  draining: "a slot, moves its work elsewhere", updating: "a slot, installs updates", rebooting: "a slot, reboots", back: "a slot, is back",
  verifying: "a slot, checks its health", "stayed up": "a slot, has not rebooted, checks its health", restart: "a slot, restarts a service",
  failed: "and keeps its slot",
};
const events = {
  granted: "got a slot", rebooting: "reboots", back: "is back", failed: "has failed", returned: "is back and healthy",
  released: "released its slot", ended: "gave up", unlocked: "lost its slot", paused: "reboots were paused", resumed: "the pause was ended",
  forgotten: "was forgotten", hold: "was put on hold", unhold: "is not on hold any more",
};
const clusterEvents = {paused: "the whole cluster was paused", resumed: "the pause of the whole cluster was ended"};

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
  const history = loadHistory({group});
  const clusterHistory = loadHistory({cluster: true});
  const explained = machine && load(() => read("explain", {machine: toText(machine)}), {needs, restFactor});

  // readPlan turns an address without a group to the group that needs attention most.
  async function readPlan() {
    if (!place && !machine) turnTo("reboots", (await worstProblem("reboots"))?.group ?? await busiestGroup(signal));
    return read("plan", shown.fields);
  }

  // loadHistory returns the events of the group or of the cluster. It reads only the newest ones, if they continue a full page.
  function loadHistory(scope) {
    const last = (n) => call("locksmith/v1/history", {...scope, lines: n}, signal);
    return load(async (known = []) => {
      if (known.length > lines) {
        const newest = await last(newestLines + 1);
        const overlap = known.findIndex((event) => JSON.stringify(event) === JSON.stringify(newest[0]));
        if (overlap >= 0) return [...known.slice(0, overlap), ...newest].slice(-lines - 1);
      }
      return last(lines + 1);
    }, {needs, everyMillis: 4000}); // the stream does not notice a lost permission
  }

  // bothHistories shows the events of the group and of the cluster in the order of the store.
  function bothHistories() {
    return history.view((own) => clusterHistory.view((shared) => {
      const all = [...own, ...shared.map((event) => ({...event, isOfCluster: true}))].sort((a, b) => a.revision - b.revision);
      return [list(all.slice(-lines)), all.length > lines && button("Earlier events", earlier, "more")];
    }));
  }

  function draw() {
    render(main,
      el("div", {class: "title"}, el("h1", {}, title), planned.value && actions(group, planned.value)),
      el("p", {class: "lead"}, "Machines of a ", term("group"), " reboot in turn, so that enough of them are always up. ",
        el("a", {href: link("reboots", fromText(group), {view: "updates"})}, "See which are behind with updates")),
      changes.view(() => planned.view((plan) => [above(choice("reboots", plan.groups, group), findings(problemsOf(group))),
        isEmpty(plan) && !history.value?.length && !pauseOf(plan) ? history.view(() => noMachines(group)) : [
          above(summary(plan), needed(plan)),
          shown.search(sizeOf(plan) > firstLimit),
          el("div", {class: machine ? "split" : ""}, machines(plan, machine), machine && panel(explained, group)),
          shown.rest(matching(plan.machines), plan.more),
          refusedClients(plan), unlistedHolds(plan),
          !machine && [el("h2", {}, "History"), bothHistories()]]])));
  }

  function earlier() {
    lines += historyLines;
    history.reload();
    clusterHistory.reload();
  }

  draw();
}

const pauseOf = ({standing, cluster}) => standing?.pause ?? cluster?.standing?.pause;
const isAbsent = ({standing}) => standing === "missing" || standing === "silent";
const awaitsRollout = ({condition}) => condition === "needs reboot";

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

// waitingText counts all that wait. It calls a machine next only if the plan does, because the first in the queue may be passed.
function waitingText({machines: all, counts: {next = 0, waits = 0, kept = 0}, awaiting_rollout: awaiting, refused_clients: refused, more_refused: isCut}) {
  const first = all.find(({standing}) => standing === "next");
  const blocked = kept - awaiting;
  const sentences = [
    next + waits > 0 && `${many(next + waits, "machine waits", "machines wait")}${first ? `; ${nameOf(first)} is next` : ""}.`,
    refused && `${isCut ? "At least " : ""}${many(refused.length, "FleetLock client waits", "FleetLock clients wait")}.`,
    blocked > 0 && `${many(blocked, "machine is", "machines are")} blocked.`,
  ];
  return sentences.filter(Boolean).join(" ") || `None waits${awaiting > 0 ? " for one" : ""}.`;
}

function summary(plan) {
  const {missing = 0} = plan.counts;
  const down = plan.machines.filter(({standing}) => standing === "holds");
  const paused = (who, pause) => pause && origin(`${who} paused`, pause);
  const now = down.length === 0 ? "No machine has a slot. " : `${down.map(nameOf).join(", ")} ${down.length === 1 ? "has" : "have"} a slot. `;
  return el("div", {class: "summary"},
    el("p", {}, now, waitingText(plan), limitText(plan), stopOf(plan)),
    paused("The whole cluster is", plan.cluster?.standing?.pause), paused("Reboots are", plan.standing?.pause),
    plan.rollouts?.filter(awaitsCancel).map(({id, action}) => el("p", {},
      el("a", {href: link("rollouts", fromText(plan.group), {id})}, `${action === "update" ? "Update" : "Rollout"} ${id}`),
      " has expired while it was paused. Its machines do not reboot until you cancel it.")),
    missing > 0 && el("p", {}, `${many(missing, "machine is", "machines are")} missing. `,
      `Missing machines ${plan.policy?.count_missing ? "count" : "do not count"} as down.`),
    remarksOf(plan).map((text) => el("p", {}, el("bdi", {}, text))));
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
    const [kind, meaning] = conditions[tagOf(m)];
    const began = awaitsRollout(m) && m.wanted_since || m.since;
    const isPlain = awaitsRollout(m) && m.reasons.length === 1; // the line above the table gives that reason
    return el("tr", {class: [m.id, m.hostname ?? ""].map(fromText).includes(chosen) && "chosen", "data-key": `${m.id} ${m.hostname}`},
      el("th", {scope: "row"}, el("a", {href: link("reboots", fromText(group), {machine: fromText(m.id)})}, el("bdi", {}, nameOf(m))),
        m.zone && el("div", {class: "note"}, el("bdi", {}, label(m.zone)))),
      cell("Now", el("span", {class: `tag ${kind}`, title: meaning}, tagOf(m)), activityOf(m),
        began && m.standing !== "settled" && el("span", {class: "note", title: moment(began)}, ` for ${since(began)}`)),
      cell("Why", m.wanted && m.activity !== "failed" && el("div", {}, wish(m)), !isPlain && reasons(group, m).map((why) => el("div", {class: "note"}, el("bdi", {}, why)))),
      cell("Expected turn", turnOf(m)),
      el("td", {class: "actions"}, m.standing === "holds" && button("Unlock…", () => unlock(group, m, all.find(({standing}) => standing === "waits")), "quiet danger"),
        isAbsent(m) && button("Forget…", () => forget(group, m), "quiet danger"),
        (m.hold || m.standing !== "holds" && !isAbsent(m)) && holdButton(group, m)));
  }));
}

// wish says why a machine needs a reboot or an update, and since when.
const wish = (m) => [el("bdi", {}, m.wanted), m.wanted_since && el("span", {class: "note"}, ` since ${moment(m.wanted_since)}`)];

const tagOf = ({condition, activity}) => activity === "failed" ? "failed" : condition;

// activityOf continues the tag of a machine.
function activityOf({activity, state}) {
  if (activity) return ` ${activities[activity] ?? activity}`;
  return state === "updating" && " and still updating, without a slot";
}

// refusedClients lists the FleetLock clients that wait. They repeat their request instead of joining the queue.
function refusedClients({refused_clients: clients}) {
  const age = (time) => el("span", {title: moment(time)}, since(time));
  return clients && [el("h2", {}, "FleetLock clients that wait"), table("cards", ["Client", "Waits for", "Last asked", "Why"], clients.map((c) =>
    el("tr", {}, el("th", {scope: "row"}, el("bdi", {}, nameOf(c))),
      cell("Waits for", age(c.since)), cell("Last asked", age(c.asked), " ago"), cell("Why", el("bdi", {}, c.why)))))];
}

// unlistedHolds lists the holds of machines that have no row, such as FleetLock clients.
function unlistedHolds({group, unlisted_holds: holds}) {
  return holds && [el("h2", {}, "Other machines on hold"), table("cards", ["Machine", "Until", "Why", ""], holds.map((hold) =>
    el("tr", {"data-key": hold.id}, el("th", {scope: "row"}, el("bdi", {}, nameOf(hold))), cell("Until", when(hold.until)),
      cell("Why", el("bdi", {}, hold.reason), el("span", {class: "note"}, " by ", el("bdi", {}, hold.by))),
      el("td", {class: "actions"}, holdButton(group, {id: hold.id, hostname: hold.hostname, hold})))))];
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
    explained.view((m) => [el("p", {}, conditions[tagOf(m)][1]), m.wanted && el("p", {}, "Reason: ", wish(m)),
      reasons(group, m).length > 0 && el("p", {}, "Now: ", el("bdi", {}, reasons(group, m).join("; "))),
      release("Kernel", m.kernel, m.kernel_before), release("System", m.os, m.os_before),
      m.updated && el("p", {}, `Its last update ended ${moment(m.updated)}.`),
      m.last_seen && el("p", {}, `Last seen ${moment(m.last_seen)}.`),
      el("h3", {}, "What happened to it"), list(m.history ?? [])]));
}

function list(history) {
  if (history.length === 0) return el("p", {class: "note"}, "Nothing yet.");
  return el("ol", {class: "log"}, [...history].reverse().map(({time, hostname, id, event, updated, by, reason, isOfCluster}) => el("li", {},
    el("time", {class: "note", datetime: time}, moment(time)), " ",
    (hostname || id) && el("strong", {}, el("bdi", {}, nameOf({hostname, id}))), ` ${(isOfCluster ? clusterEvents : events)[event] ?? event}`,
    updated && event === "returned" && " after its update",
    reason && [": ", el("bdi", {}, reason)], by && by !== "locksmithd" && el("span", {class: "note"}, " by ", el("bdi", {}, by)))));
}

function actions(group, plan) {
  return el("div", {class: "actions"},
    plan.standing?.pause ? button("Resume…", () => resume(group, false, plan.standing), "primary") : button("Pause…", () => pause(group, false)),
    plan.cluster?.standing?.pause ? button("Resume the cluster…", () => resume(group, true, plan.cluster.standing), "primary") : button("Pause the cluster…", () => pause(group, true)),
    button("Set the limit…", () => setLimit(group, limitOf(plan))));
}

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
    (plan) => pauseIn(plan, isCluster) ? `You paused the reboots of ${isCluster ? "the whole cluster" : label(group)}.` : "Somebody has ended the pause already."),
});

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
    "Another machine can get the slot then. Do this only if this one is back, or will not come back."],
  async run(fields, question) {
    await requireSameMachine(group, m);
    return changing(group, "unlock", {group: m.record?.group ?? group, machine: m.id, fence: m.record?.fence},
      (plan) => machineIn(plan, m)?.record?.fence !== m.record?.fence,
      (plan) => machineIn(plan, m)?.record ? `${nameOf(m)} has lost that slot, and has another one.` : `${nameOf(m)} has no slot.`)(fields, question);
  },
});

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
