// The picture of a rollout: a row for each machine along a time axis, by stage.

import {label} from "./bytes.js";
import {el, svg} from "./dom.js";
import {count, duration, many, moment} from "./format.js";

const mostNamed = 40; // machines of a stage that get rows with names; more get thin rows
const rowPixels = 22;
const blockPixels = 420; // of all thin rows of a stage
const tickSeconds = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200, 86400, 604800, 2592000];
const mostTicks = 7;
const stateOrder = ["done", "skipped", "failed", "stuck", "checking", "down", "updating", "draining", "refused", "waiting"];
const shownSteps = ["waiting", "draining", "updating", "down", "checking", "failed", "stuck", "expected"];

const millis = (time) => new Date(time).getTime();
export const nameOf = ({hostname, id}) => label(hostname || id);

// timeline draws machines of a rollout. head and details return the cells to the left and to the right of a machine's row.
// A machine whose name is find has a row in any case.
export function timeline(rollout, machines, {head, details, find}) {
  const axis = axisOf(rollout);
  const {stages} = rollout;
  const byStage = Map.groupBy(machines, ({stage}) => stage);
  const row = (m) => el("tr", {"data-key": `${m.id} ${m.hostname}`},
    el("th", {scope: "row"}, head(m)), el("td", {class: "lane"}, lanes(axis, [m], rowPixels, () => 0)), el("td", {}, details(m)));
  const isFound = ({hostname, id}) => (hostname || id).toLowerCase() === find.toLowerCase();
  const thin = (stage, all) => [
    el("tr", {}, el("th", {scope: "row", class: "note"}, many(stage.machines, "machine")),
      el("td", {class: "lane"}, lanes(axis, all, Math.min(6, blockPixels / all.length), (m) => m.position * (all.length - 1) / (stage.machines - 1))),
      el("td", {class: "note"}, tally(stage).map((part) => el("div", {}, part)))),
    all.filter(isFound).map(row), all.filter((m) => isNotable(m) && !isFound(m)).slice(0, mostNamed).map(row)];
  return el("figure", {class: "timeline"},
    el("table", {},
      el("thead", {}, el("tr", {}, el("th", {}, "Machine"), el("th", {class: "lane"}, scale(axis)), el("th", {}, "State"))),
      stages.map((stage) => el("tbody", {},
        stages.length > 1 && el("tr", {class: "divider"}, el("td", {colspan: 3}, `Stage ${stage.stage} · ${tally(stage).join(", ")}`)),
        stage.machines <= mostNamed ? byStage.get(stage.stage).map(row) : thin(stage, byStage.get(stage.stage))))),
    el("figcaption", {class: "facts note"}, shownSteps.filter((step) => rollout.update || step !== "updating").map((step) =>
      el("span", {}, svg("svg", {width: 14, height: 10, "aria-hidden": "true"}, svg("rect", {class: step, width: 14, height: 10})), ` ${step}`))));
}

const isNotable = ({state, stuck}) => stuck || !["waiting", "done", "skipped"].includes(state);

function tally({counts}) {
  return Object.keys(counts).sort((a, b) => stateOrder.indexOf(a) - stateOrder.indexOf(b)).map((state) => `${count(counts[state])} ${state}`);
}

// axisOf returns the time that the picture covers. The member's clock says when now is.
function axisOf({begins, now, ended, expected_end: expected, usual_ns: usual = 0, targets}) {
  const from = millis(begins);
  const until = millis(ended ?? now);
  const last = targets.flatMap(({steps}) => steps ?? []).reduce((latest, {at}) => Math.max(latest, millis(at)), until);
  const to = Math.max(last, expected ? millis(expected) : 0, from + 10_000);
  const span = (to - from) * 1.03;
  const percent = (at) => 100 * Math.max(0, at - from) / span;
  return {from, span, until, percent, usual: usual / 1e6, now: !ended && until >= from && until, end: expected && millis(expected)};
}

// ticksOf returns round times of the reader's time zone.
function ticksOf({from, span}) {
  const step = 1000 * (tickSeconds.find((seconds) => span / seconds / 1000 <= mostTicks) ?? tickSeconds.at(-1));
  const offset = new Date(from).getTimezoneOffset() * 60_000;
  const [begin, end] = step < 60_000 ? [11, 19] : span < 86_400_000 ? [11, 16] : [5, step < 86_400_000 ? 16 : 10];
  const ticks = [];
  for (let at = Math.ceil((from - offset) / step) * step + offset; at < from + span; at += step) ticks.push({at, text: moment(at).slice(begin, end)});
  return ticks;
}

function scale(axis) {
  const text = (at, y, kind, words, anchor) => svg("text", {x: `${axis.percent(at)}%`, y, class: kind, "text-anchor": anchor}, words);
  const isApart = !axis.end || axis.percent(axis.end) - axis.percent(axis.now) > 14;
  return svg("svg", {height: 32, role: "img", "aria-label": "Time"},
    ticksOf(axis).filter(({at}) => axis.percent(at) > 3 && axis.percent(at) < 96).map((tick) => text(tick.at, 28, "tick", tick.text, "middle")),
    axis.now && isApart && text(axis.now, 12, "now", "now", axis.percent(axis.now) < 3 ? "start" : "middle"),
    axis.end && text(axis.end, 12, "end", "expected end", "end"));
}

// lanes draws some machines below each other. They may be a sample of their stage, so rowOf says where each one belongs.
function lanes(axis, machines, pixels, rowOf) {
  const line = (at, kind) => at && svg("line", {class: kind, x1: `${axis.percent(at)}%`, x2: `${axis.percent(at)}%`, y2: "100%"});
  const isThin = pixels < rowPixels;
  const bar = (m, row, {step, from, to}) => {
    const height = isThin ? Math.max(pixels, step === "waiting" ? 0 : 1.5) : step === "waiting" ? 4 : 14;
    const width = Math.max(axis.percent(to) - axis.percent(from), 0.2);
    return svg("rect", {class: step, x: `${axis.percent(from).toFixed(2)}%`, width: `${width.toFixed(2)}%`, y: (row + 0.5) * pixels - height / 2 + 4, height},
      svg("title", {}, `${nameOf(m)}: ${step} from ${moment(from)}, ${duration((to - from) / 1000)}`));
  };
  return svg("svg", {height: machines.length * pixels + 8, "aria-hidden": "true"},
    ticksOf(axis).map(({at}) => line(at, "tick")),
    machines.map((m) => spansOf(axis, m).map((span) => bar(m, rowOf(m), span))),
    line(axis.now, "now"), line(axis.end, "end"));
}

// spansOf returns what a machine has done, and what it is expected to do. Each step lasts until the next one.
function spansOf({from, until, usual}, {steps = [], expected}) {
  const past = [{step: "waiting", from}, ...steps.map(({step, at}) => ({step, from: millis(at)}))]
    .map((span, i, all) => ({...span, to: all[i + 1]?.from ?? until}))
    .filter((span) => shownSteps.includes(span.step) && span.to > span.from);
  return expected && usual ? [...past, {step: "expected", from: millis(expected), to: millis(expected) + usual}] : past;
}
