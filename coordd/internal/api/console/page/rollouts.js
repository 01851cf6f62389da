// The screen Rollouts: how far a rollout is, when it will end, and which machine needs a person.

import {call} from "./api.js";
import {fromText, label, toText} from "./bytes.js";
import {ask} from "./dialog.js";
import {button, cell, el, render, table} from "./dom.js";
import {readFuture, readList} from "./fields.js";
import {many, moment, when} from "./format.js";
import {awaitsCancel, choice, holdButton, notesOf, planOf, stopOf} from "./reboots.js";
import {go, link} from "./route.js";
import {operatorRole, rebootKeys, rolloutKeys} from "./reserved.js";
import {begin, empty, followChanges, load, orRole, toRead} from "./state.js";
import {term} from "./terms.js";
import {nameOf, timeline} from "./timeline.js";

export const title = "Rollouts";
export const letter = "o";

const mostListed = 20; // problems, and names in a sentence
const kinds = {done: "good", paused: "warn", stuck: "warn", refused: "warn", missing: "warn", failed: "bad", expired: "bad"};
const reasonField = {label: "Reason", required: true, maxlength: 200};

export function show(main, {place, options}) {
  const group = toText(place) || "default";
  const signal = begin(draw);
  const needs = () => [toRead(rebootKeys), toRead(rolloutKeys), orRole(operatorRole)];
  let wanted = ""; // part of the names of the machines in the picture

  followChanges();
  const groups = load(async () => (await call("locksmith/v1/groups", {}, signal)).groups ?? [], {value: []});
  const all = load(() => call("locksmith/v1/rollout/list", {group}, signal), {needs, everyMillis: 30_000});
  const chosen = load(read, {needs, everyMillis: 4000}); // a machine that does not return changes no key

  // read returns the rollout of the address. Without an ID, that is the newest one that is not over, or else the newest. Without
  // a group, it may be of any.
  async function read() {
    const status = (request) => call("locksmith/v1/rollout/status", request, signal);
    const where = place ? {group} : {};
    if (options.id) return status({...where, id: options.id});
    const found = await status(where).catch(async (error) => {
      if (error.code === 5) return null;
      if (error.code !== 9) throw error;
      const listed = await call("locksmith/v1/rollout/list", where, signal); // several are not over
      return status({id: (listed.find(({state}) => !["done", "canceled", "expired"].includes(state)) ?? listed[0]).id});
    });
    if (found && found.group !== group) location.replace(link("rollouts", fromText(found.group)));
    return found;
  }

  // changing returns the run of a question that changes a rollout. isDone gets its status.
  const changing = (route, request, isDone, done) => (fields, {change}) => change({
    send: () => call(`locksmith/v1/rollout/${route}`, {group, ...request, ...fields}),
    check: async () => isDone(await statusOf(request.id)),
    news: async (answer) => {
      chosen.reload();
      all.reload();
      return [await news(request.id, done), ...notesOf(answer)].join(" ");
    },
  });

  function find(event) {
    wanted = event.target.value.trim().toLowerCase();
    draw();
  }

  function draw() {
    render(main,
      el("div", {class: "title"}, el("h1", {}, title), actions(group, chosen.value, changing)),
      el("p", {class: "lead"}, "A rollout reboots machines of a ", term("group"), ", or restarts a service on them, within the group's limits."),
      choice("rollouts", groups.value ?? [], group),
      chosen.view((rollout) => rollout ? [summary(rollout), problems(rollout, changing), picture(rollout, wanted, find, changing), outcome(rollout)]
        : empty("This group has had no rollout. Start one here, or with:", "locksmithctl rollout start --reason 'a new kernel' --wait")),
      all.value?.length > 1 && [el("h2", {}, "Rollouts of this group"), list(all.value, chosen.value)]);
  }

  draw();
}

const tag = (state) => el("span", {class: `tag ${kinds[state] ?? ""}`}, state);
const actionOf = ({unit}) => unit ? `Restart of ${unit}` : "Reboot";
const decided = (what, {by, reason}) => el("bdi", {}, `${what} by ${by}`, reason && `: ${reason}`);
const machineLink = ({group}, m) => el("a", {href: link("reboots", fromText(group), {machine: fromText(m.id)}), title: nameOf(m)}, el("bdi", {}, nameOf(m)));
const few = (names) => names.slice(0, mostListed).join(", ") + (names.length > mostListed ? ` and ${names.length - mostListed} more` : "");

function expectedEnd({expected_end: end, unforeseen}) {
  return unforeseen ? el("bdi", {}, `The end is unknown, because of ${few(unforeseen)}. At the earliest ${when(end)}.`) : `Expected end: ${when(end)}.`;
}

function summary(r) {
  const {done, skipped} = r.counts;
  return el("section", {class: "panel", "aria-label": "Rollout"},
    el("div", {class: "title"}, el("h2", {}, el("bdi", {}, actionOf(r)), r.reason && [": ", el("bdi", {}, r.reason)]), tag(r.state)),
    el("progress", {max: r.machines, value: done + skipped, "aria-label": "Machines that are done"}),
    el("p", {}, el("bdi", {}, r.summary), ". ", r.expected_end && expectedEnd(r),
      r.state === "paused" && decided("Paused", r.paused), r.canceled && decided("Canceled", r.canceled),
      r.restored && r.state === "canceled" && "The store was restored since it began."),
    el("div", {class: "facts note"}, el("code", {}, r.id), el("span", {}, "by ", el("bdi", {}, r.by)), el("span", {}, `from ${moment(r.begins)}`),
      el("span", {}, r.ended ? `until ${moment(r.ended)}` : `expires ${when(r.expires)}`)));
}

function problems(r, changing) {
  const {problems: all = []} = r;
  const machineOf = (p) => r.targets.find((m) => m.id === p.id && m.hostname === p.hostname);
  return all.length > 0 && [table("cards", ["Needs a person", "Why", "What helps", ""], all.slice(0, mostListed).map((p) => el("tr", {},
    el("th", {scope: "row"}, p.id ? machineLink(r, p) : el("a", {href: link("reboots", fromText(r.group))}, "The group"), tag(p.kind)),
    cell("Why", el("bdi", {}, p.why)),
    cell("What helps", p.advice?.map(({when: condition, command}) => el("div", {}, el("span", {class: "note"}, `${condition}: `), el("code", {}, el("bdi", {}, command))))),
    el("td", {}, machineOf(p) && machineActions(r, machineOf(p), changing))))),
  all.length > mostListed && el("p", {class: "note"}, `${many(all.length - mostListed, "more machine needs", "more machines need")} a person.`)];
}

function picture(r, wanted, find, changing) {
  const head = (m) => machineLink(r, m);
  const details = (m) => el("div", {class: "bar"}, el("span", {title: m.why}, tag(m.stuck ? "stuck" : m.state)),
    m.state === "done" && !r.unit ? el("bdi", {class: "note wide"}, m.kernel) : m.held && el("span", {class: "note"}, "held"),
    m.state === "waiting" && !m.stuck && machineActions(r, m, changing));
  return [
    r.targets.length > mostListed && el("input", {type: "search", name: "find", value: wanted, placeholder: "Show only machines whose name contains…",
      "aria-label": "Part of a machine's name", autocomplete: "off", spellcheck: "false", oninput: find}),
    timeline(r, r.targets.filter((m) => nameOf(m).toLowerCase().includes(wanted)), {head, details})];
}

function outcome({kernels = [], left_out: leftOut = []}) {
  return [
    kernels.length > 0 && [el("h2", {}, "Kernels"), kernels.map(({kernel, machines}) =>
      el("p", {}, el("code", {}, el("bdi", {}, kernel || "unknown")), ` on ${many(machines.length, "machine")}: `, el("bdi", {class: "note"}, few(machines))))],
    leftOut.length > 0 && [el("h2", {}, "Left out"), leftOut.map(({why, machines}) =>
      el("p", {}, el("bdi", {}, few(machines)), ": ", el("bdi", {class: "note"}, why)))]];
}

function list(rollouts, chosen) {
  return table("cards", ["Rollout", "What", "State", "Machines", "From"], rollouts.map((r) => el("tr", {class: r.id === chosen?.id && "chosen"},
    el("th", {scope: "row"}, el("a", {href: link("rollouts", fromText(r.group), {id: r.id})}, el("code", {}, r.id))),
    cell("What", el("bdi", {}, actionOf(r)), r.reason && [": ", el("bdi", {}, r.reason)]),
    cell("State", tag(r.state)), cell("Machines", el("bdi", {}, r.summary)), cell("From", moment(r.begins)))));
}

const statusOf = (id) => call("locksmith/v1/rollout/status", {id});

// news says how a rollout is after a change, and what stops its machines.
async function news(id, done = "") {
  const r = await statusOf(id);
  const state = r.state === "failed" ? "has failed" : `is ${r.state}`;
  return `${done} The rollout ${state}: ${r.summary}. ${r.ended ? "" : stopOf(await planOf(r.group))}`.trim();
}

function actions(group, r, changing) {
  const whole = (route, isDone, question) => () => ask({...question, run: changing(route, {id: r.id}, isDone)});
  const pause = whole("pause", ({state}) => state === "paused", {
    title: "Pause this rollout?", action: "Pause", fields: {reason: reasonField},
    text: "No further machine begins. Those that are down come back as usual.",
  });
  const resume = whole("resume", ({state}) => state !== "paused", {title: "Resume this rollout?", action: "Resume", text: "The next machine may begin at once."});
  const cancel = whole("cancel", ({canceled}) => canceled, {
    title: "Cancel this rollout?", action: "Cancel the rollout", danger: true, fields: {reason: reasonField},
    text: "No further machine begins, and this cannot be undone. Those that are down come back as usual. Those with a request of their own may reboot.",
  });
  return el("div", {class: "actions"},
    r && !r.ended && [r.state === "paused" ? button("Resume…", resume, "primary") : button("Pause…", pause), button("Cancel…", cancel, "danger")],
    r && awaitsCancel(r) && button("Cancel…", cancel, "danger"),
    button("Start…", () => start(group), (!r || r.ended) && "primary"));
}

function machineActions(r, m, changing) {
  const about = (route, isDone, done, question) => () => ask({
    ...question, run: changing(route, {id: r.id, machines: [m.name]}, ({targets}) => targets.some((now) => now.name === m.name && isDone(now)), done),
  });
  const retry = about("retry", ({attempt}) => attempt > m.attempt, `${nameOf(m)} gets another attempt.`, {
    title: `Try ${nameOf(m)} again?`, action: "Retry", text: "It may begin at once.",
  });
  const skip = about("skip", ({state}) => state === "skipped", `${nameOf(m)} is left out.`, {
    title: `Go on without ${nameOf(m)}?`, action: "Skip", fields: {reason: reasonField},
    text: "This rollout leaves it out. If it has a slot, it keeps that.",
  });
  return !r.ended && el("div", {class: "actions"},
    m.state === "failed" && button("Retry…", retry, "quiet"),
    (m.held || m.state === "waiting" && !m.stuck) && holdButton(r.group, m, m.held),
    button("Skip…", skip, "quiet"));
}

// start asks twice. The second question names the machines that a dry run has found.
async function start(group) {
  const listed = () => call("locksmith/v1/rollout/list", {group});
  let request;
  let preview;
  let earlier; // IDs of the group's rollouts
  const isChosen = await ask({
    title: `Start a rollout in ${label(group)}`, action: "Show the machines",
    fields: {
      reason: reasonField,
      restart: {label: "Restart this service, such as nginx.service", placeholder: "No, reboot"},
      machines: {label: "Machines", placeholder: "All", read: readList},
      zones: {label: "Zones", placeholder: "All", read: readList},
      kernel: {label: "Only those that do not run this kernel yet", placeholder: "None"},
      at: {label: "Not before, such as tomorrow 2am", placeholder: "Now", read: readFuture},
    },
    async run(fields) {
      request = {group, ...Object.fromEntries(Object.entries(fields).filter(([, value]) => value))};
      preview = await call("locksmith/v1/rollout/start", {...request, dry_run: true});
      if (preview.state === "done") throw new Error(`Nothing to do: ${preview.summary}.`);
      earlier = (await listed()).map(({id}) => id);
    },
  });
  if (!isChosen) return;
  await ask({
    title: `${preview.unit ? `Restart ${preview.unit} on` : "Reboot"} ${many(preview.machines, "machine")}?`, action: "Start", danger: true,
    text: [few(preview.targets.map(nameOf)), `It begins ${when(preview.begins)}.`,
      ...notesOf(preview),
      ...(preview.problems ?? []).slice(0, 5).map((p) => el("p", {class: "warn"}, el("bdi", {}, `${p.id ? nameOf(p) : "The group"}: ${p.why}`)))],
    async run(_, {signal, change}) {
      const {id} = await change({
        send: () => call("locksmith/v1/rollout/start", request),
        check: async () => (await listed()).find((r) => !earlier.includes(r.id) && r.reason === preview.reason),
        news: (started) => news(started.id),
      });
      if (!signal.aborted) go(link("rollouts", fromText(group), {id}));
    },
  });
}
