// The screen Cluster: every member as it sees itself, and what an operator does with members.

import {call, first, stream} from "./api.js";
import {label, toArray} from "./bytes.js";
import {compact} from "./compact.js";
import {ask, download} from "./dialog.js";
import {button, cell, el, render, svg, table} from "./dom.js";
import {count, digits, duration, many, moment, since, size} from "./format.js";
import {health, noticeMembers} from "./health.js";
import {addMember, promote, removeMember, replaceMember} from "./members.js";
import {say} from "./news.js";
import {capital, findings, ownView, problemsOn, said, screenOf, whyUnknown} from "./problems.js";
import {explain} from "./refusals.js";
import {begin, listen} from "./state.js";
import {term} from "./terms.js";

export const title = "Cluster";
export const letter = "c";

export function show(main) {
  const loads = []; // {at, requests, latency, elections} of all members together
  let last; // the response before, with its time

  function receive(answer) {
    const now = {
      at: Date.now(), members: (answer.members ?? []).map(member).sort((a, b) => a.name < b.name ? -1 : 1), asked: answer.asked_id, observers: answer.observers ?? [],
      policy: answer.policy,
    };
    if (last) measure(last, now, loads);
    last = now;
    noticeMembers(answer);
    draw();
  }

  function draw() {
    render(main, el("div", {class: "title"}, el("h1", {}, title), last && actions(last)),
      el("p", {class: "lead"}, "The members of this cluster each keep a copy of all data."),
      findings(problemsOn("cluster")),
      observed.view(() => view(last, loads)));
  }

  begin(draw);
  const observed = listen({path: "coord.v1/members/observe", receive, speaks: true, alone: true});
  draw();
}

// member returns what the page needs of a MemberView.
function member({id, name, client_urls: urls = [], is_learner: learner = false, answered = false, state, error}) {
  const status = state?.status ?? {};
  return {
    id, name: name ? label(name) : "(not started)", url: urls[0], learner, answered, error, known: Boolean(state?.status),
    leader: status.leader ?? "0", term: Number(status.raftTerm ?? 0), index: Number(status.raftIndex ?? 0), applied: Number(status.raftAppliedIndex ?? 0),
    size: Number(status.dbSize ?? 0), used: Number(status.dbSizeInUse ?? 0), quota: Number(status.dbSizeQuota ?? 0), version: state?.version,
    alarms: state?.alarms ?? [],
    requests: Number(state?.requests ?? 0), seconds: state?.request_seconds ?? 0, elections: Number(state?.leader_changes ?? 0), plan: state?.plan,
    stuck: state?.stuck ?? false, format: formatOf(state ?? {}),
  };
}

const longestGap = 15_000; // milliseconds without a response after which the numbers say nothing about the time between

// measure adds what has happened since the last response.
function measure(last, now, loads) {
  const gap = now.at - last.at;
  if (gap > longestGap) {
    loads.length = 0;
    return;
  }
  const sum = {requests: 0, seconds: 0, elections: 0};
  for (const m of now.members) {
    const before = last.members.find(({id}) => id === m.id);
    if (!before?.known || !m.known || m.requests < before.requests) continue; // it has started again
    sum.requests += m.requests - before.requests;
    sum.seconds += m.seconds - before.seconds;
    sum.elections = Math.max(sum.elections, m.elections - before.elections); // all see the same ones
  }
  // Nothing happened in the time before the last second, else there would have been a response.
  if (gap > 2500) loads.push({at: last.at + 1000, requests: 0, latency: 0, elections: 0}, {at: now.at - 1000, requests: 0, latency: 0, elections: 0});
  loads.push({
    at: now.at, requests: 1000 * sum.requests / Math.min(gap, 2500), latency: sum.requests && 1000 * sum.seconds / sum.requests, elections: sum.elections,
  });
  loads.splice(0, loads.length, ...keep(loads));
}

function actions(cluster) {
  return el("div", {class: "actions"}, button("Add a member…", () => addMember(cluster)),
    button("Save a snapshot…", saveSnapshot), button("Compact…", compact));
}

function view(cluster, loads) {
  const {members, observers, policy} = cluster;
  const leader = leaderOf(members);
  const index = Math.max(...members.map((m) => m.index));
  const newest = (name) => loads.at(-1)?.[name] ?? 0;
  const most = (name) => Math.max(0, ...loads.map((load) => load[name]));
  const points = (name) => loads.map((load) => ({at: load.at, value: load[name]}));
  const watched = `since ${moment(loads[0]?.at ?? cluster.at)}`; // the page knows nothing of the time before
  return [
    ownView(),
    whyUnknown(),
    facts(policy && voterPlan(policy, leader?.plan)),
    alarms(members),
    table("members cards", ["Member", term("leader", "Leader"), term("term", "Term"), term("index", "Index"), term("lag", "Lag"),
      term("size", "Size"), term("version", "Version"), term("format", "Format"), term("alarm", "Alarms"), ""], members.map((m) => row(m, cluster, leader, index))),
    observers.length > 0 && observerTable(observers, index),
    el("div", {class: "charts"},
      chart("Requests per second", digits(newest("requests")), `at most ${digits(most("requests"))} ${watched}`, points("requests")),
      chart(term("latency", "Latency"), `${digits(newest("latency"))} ms`, `at most ${digits(most("latency"))} ms ${watched}`, points("latency")),
      chart(term("elections", "Elections"), count(loads.reduce((sum, load) => sum + load.elections, 0)), watched, points("elections"))),
  ];
}

// observerTable shows the read replicas, which are no members.
function observerTable(observers, index) {
  return [el("h2", {}, "Observers"), el("p", {class: "note"}, "They serve clients from a copy, and do not vote."),
    table("members cards", ["Observer", "Gets its copy from", term("index", "Index"), term("lag", "Lag"), term("version", "Version"), term("format", "Format")], observers.map(({name, client_urls: urls = [], source, applied_index: applied = 0, may_vote: mayVote, barred, ...release}) => el("tr", {},
      el("th", {scope: "row"}, el("bdi", {}, label(name)), mayVote && el("span", {class: "tag"}, barred ? "must not vote" : "can get a vote"),
        el("div", {class: "note"}, urls[0])),
      cell("Gets its copy from", source), cell("Index", count(Number(applied))), cell("Lag", count(Math.max(0, index - applied))),
      cell("Version", versionOf(release)), cell("Format", formatOf(release)))))];
}

// leaderOf returns the member that leads by its own account, in the newest term.
function leaderOf(members) {
  return members.filter((m) => m.answered && m.leader === m.id).sort((a, b) => b.term - a.term)[0];
}

// facts shows what the report says about the areas of this screen, and the plan for the voters.
function facts(plan) {
  const areas = (health().report?.areas ?? []).filter((area) => screenOf(area) === "cluster");
  const fact = (name, text) => [el("dt", {}, name), el("dd", {}, text)];
  return (areas.length > 0 || plan) && el("dl", {class: "summary"}, areas.map(({area, summary}) => fact(capital(area), said(summary))), plan && fact("Voters", plan));
}

const versionOf = ({version}) => version || "an earlier release";
const formatOf = ({format, active_format: active}) => format ? `${active ?? "unknown"} of ${format}` : "unknown";

// voterPlan says how many voters the cluster keeps, and what it does next.
function voterPlan({voters, wait_seconds: wait, paused, barred = []}, plan) {
  return [`The cluster keeps ${many(voters, "voter")}. `,
    paused ? "An operator has paused that. " : `One that is silent for ${duration(wait)} loses its vote to another machine. `,
    barred.length > 0 && `Must not vote: ${barred.join(", ")}. `,
    plan ? `Next step: ${plan.step || "none"}, because ${plan.reason}.` : "The leader has no plan yet."];
}

// diskAlarmID is coordv1.DiskAlarmID. That alarm ends by itself.
const diskAlarmID = "1684632427";

// alarms offers to clear each alarm. Its cause and its remedy are among the problems.
function alarms(members) {
  const raised = new Map(members.flatMap((m) => m.alarms).map((alarm) => [`${alarm.memberID} ${alarm.alarm}`, alarm]));
  return [...raised.values()].filter(({memberID}) => memberID !== diskAlarmID).map(({memberID, alarm}) => {
    const who = members.find(({id}) => id === memberID)?.name ?? memberID;
    return el("div", {class: "summary bar"}, el("p", {class: "grow"}, `The alarm ${alarm} is raised for ${who}.`),
      button("Clear the alarm…", () => clearAlarm(memberID, alarm, who)));
  });
}

function row(m, cluster, leader, index) {
  const {members, asked} = cluster;
  const name = el("th", {scope: "row"}, el("span", {class: m.answered && !m.stuck ? "dot good" : "dot bad"}), el("bdi", {}, m.name),
    m.id === asked && el("span", {class: "tag", title: "The member that serves this page"}, "this page"),
    m.learner && el("span", {class: "tag"}, term("learner")), el("div", {class: "note"}, m.url));
  const buttons = rowActions(m, cluster, leader);
  if (!m.known) return el("tr", {"data-key": m.id}, name, el("td", {colspan: 8, class: "bad"}, m.error || "It does not answer."), buttons);
  const sees = members.find(({id}) => id === m.leader)?.name ?? "none";
  const lag = Math.max(0, index - m.applied);
  return el("tr", {class: !m.answered && "stale", "data-key": m.id}, name,
    cell("Leader", m.leader === m.id ? el("strong", {}, "leads") : sees),
    cell("Term", count(m.term)), cell("Index", count(m.applied)), cell("Lag", count(lag)),
    cell("Size", size(m.size), m.quota > 0 && [el("span", {class: "note"}, ` of ${size(m.quota)}`),
      el("meter", {min: 0, max: m.quota, value: m.size, "aria-label": "Share of the limit"})]),
    cell("Version", versionOf(m)), cell("Format", m.format),
    cell("Alarms", m.alarms.length === 0 ? "none" : el("span", {class: "bad"}, [...new Set(m.alarms.map(({alarm}) => alarm))].join(" "))),
    buttons);
}

function rowActions(m, cluster, leader) {
  const mayGo = m.learner || cluster.members.filter(({learner}) => !learner).length > 1;
  return el("td", {class: "actions"},
    m.answered && m.id !== leader?.id && (m.learner ? button("Promote…", () => promote(m, cluster), "quiet") : button("Make leader…", () => moveLeader(m), "quiet")),
    m.answered && button("Defragment…", () => defragment(m), "quiet"),
    mayGo && m.id !== cluster.asked && button("Replace…", () => replaceMember(m, cluster), "quiet danger"),
    mayGo && button("Remove…", () => removeMember(m, cluster), "quiet danger"));
}

// membersNow reads the members again. A member asks the others once a second.
async function membersNow() {
  await new Promise((resolve) => setTimeout(resolve, 1000));
  return (await first("coord.v1/members/observe")).members.map(member);
}

const moveLeader = ({id, name}) => ask({
  title: `Make ${name} the leader?`, action: "Make leader",
  text: "Clients notice a delay of less than a second. Do this before you stop the machine of the present leader.",
  run: (_, {change}) => change({
    send: () => call("coord.v1/members/moveleader", {target_id: id}).catch(explain),
    check: async () => leaderOf(await membersNow())?.id === id,
    news: `${name} leads.`,
  }),
});

function defragment({id, name, size: bytes, used}) {
  const sizeNow = async () => (await membersNow()).find((m) => m.id === id && m.known)?.size;
  return ask({
    title: `Defragment ${name}?`, action: "Defragment",
    text: `Its file has ${size(bytes)}, and ${size(used)} of that are in use. This gives the rest back to the disk.`,
    run: (_, {change}) => change({
      send: () => call("coord.v1/members/defragment", {member_id: id}).catch(explain),
      check: async () => await sizeNow() < bytes,
      news: `The file of ${name} is as small as its content.`,
    }),
  });
}

function clearAlarm(memberID, alarm, who) {
  const isCleared = async () => !(await call("v3/maintenance/alarm", {action: "GET"})).alarms?.some((one) => one.memberID === memberID && one.alarm === alarm);
  return ask({
    title: `Clear ${alarm} on ${who}?`, action: "Clear the alarm", danger: true, text: "Remove its cause first. The cluster accepts writes again as soon as no alarm is left.",
    run: (_, {change}) => change({
      send: () => call("v3/maintenance/alarm", {action: "DEACTIVATE", memberID, alarm}),
      check: isCleared,
      news: async () => await isCleared() ? "The alarm is cleared. It returns if its cause remains." : "The alarm is raised again: its cause remains.",
    }),
  });
}

// ageOf says how old the state of a member may be that has not confirmed it.
function ageOf({revision, last_entry_millis: changed}) {
  const last = changed ? `, and its last change was ${since(Number(changed))} ago` : "";
  return `This member does not reach a majority. It has revision ${revision}${last}.`;
}

const saveSnapshot = () => ask({
  title: "Save a snapshot?", action: "Save",
  text: "You get a file with all keys, users and permissions of this moment. coordctl snapshot restore makes a cluster from it.",
  run: async (_, {signal, progress}) => {
    async function* parts() {
      for await (const {blob = "", remaining_bytes: left = 0} of stream("v3/maintenance/snapshot", {}, signal)) {
        progress(`${size(left)} left`);
        yield toArray(atob(blob));
      }
    }
    const state = await call("coord.v1/freshness/confirm", {timeout_millis: 3000});
    await download(`coordd-${state.revision}.db`, parts());
    if (state.current) say("The snapshot is complete.");
    else ask({title: "The snapshot may be out of date", text: [ageOf(state), "Keep your earlier backups, and save from another member if one runs."]});
  },
});

const width = 300; // of a chart
const height = 48;
const longest = 180_000; // milliseconds that it shows
const shortest = 30_000;

// chart draws points, {at, value} with at in milliseconds, below a number and what it means.
function chart(caption, number, note, points) {
  const now = points.at(-1)?.at ?? 0;
  const span = Math.max(shortest, now - (points[0]?.at ?? 0));
  const top = Math.max(...points.map(({value}) => value), 0);
  const x = (at) => (width * (1 - (now - at) / span)).toFixed(1);
  const y = (value) => (height - 2 - (top && (height - 6) * value / top)).toFixed(1);
  const line = points.map(({at, value}) => `${x(at)},${y(value)}`).join(" ");
  const first = points.length ? x(points[0].at) : width;
  return el("figure", {class: "chart"},
    el("figcaption", {}, caption, el("strong", {}, number), el("span", {class: "note"}, note)),
    svg("svg", {viewBox: `0 0 ${width} ${height}`, preserveAspectRatio: "none", "aria-hidden": "true"},
      svg("polygon", {points: `${first},${height} ${line} ${width},${height}`}), svg("polyline", {points: line})));
}

// keep returns the points of the last three minutes.
function keep(points) {
  const from = (points.at(-1)?.at ?? 0) - longest;
  return points.filter(({at}) => at >= from);
}
