// The reboot groups on the screens Reboots and Rollouts: the links to them, and the one on which a screen opens.

import {call} from "./api.js";
import {fromText, label} from "./bytes.js";
import {el} from "./dom.js";
import {many} from "./format.js";
import {firstAnswer} from "./health.js";
import {badge, problemsOn} from "./problems.js";
import {current, link} from "./route.js";
import {empty, quoted} from "./state.js";

export const defaultGroup = "default";

// sizeOf returns the number of machines in the excerpt of a plan.
export const sizeOf = ({counts}) => Object.values(counts).reduce((sum, n) => sum + n, 0);

// isEmpty reports whether a plan knows of no machine, with or without an agent.
export const isEmpty = (plan) => sizeOf(plan) === 0 && !plan.refused_clients && !plan.unlisted_holds;

// choice links to a screen of each group.
export function choice(screen, groups, group) {
  return groups?.some((g) => g.group !== group) && el("nav", {class: "choice", "aria-label": "Groups"}, groups.map((g) =>
    el("a", {href: link(screen, fromText(g.group)), "aria-current": g.group === group && "true"}, el("bdi", {}, label(g.group)),
      g.taken > 0 && el("span", {class: "note"}, ` ${many(g.taken, "slot")} taken`),
      badge(problemsOn(screen).filter((problem) => problem.group === g.group)))));
}

// worstProblem returns the worst of a screen's problems that is in a group.
export async function worstProblem(screen) {
  await firstAnswer();
  return problemsOn(screen).find(({group}) => group);
}

// busiestGroup returns a group in which a machine has a slot, or else one in which a machine waits, or else one that has machines.
export async function busiestGroup(signal) {
  const groups = (await call("locksmith/v1/groups", {}, signal)).groups ?? [];
  const active = groups.find(({holders}) => holders.length > 0) ?? groups.find(({waiting}) => waiting > 0);
  if (active) return active.group;
  for (const {group} of groups) {
    if (!isEmpty(await call("locksmith/v1/plan", {group, limit: 0}, signal))) return group;
  }
}

// turnTo replaces an address that names no group, unless the user has left it. The screen may not have noticed that yet.
export function turnTo(screen, group, options) {
  const now = current();
  if (group && now.screen === screen && !now.place) location.replace(link(screen, fromText(group), options));
}

// locksmithctl returns the beginning of a command for a group.
export const locksmithctl = (group) => group === defaultGroup ? "locksmithctl" : `locksmithctl --group ${quoted(group)}`;

// noMachines says how a group gets its first machine.
export function noMachines(group, opening) {
  const settings = ["this cluster's address", group !== defaultGroup && [" and the group ", el("bdi", {}, label(group))]];
  return empty([opening, "No machine takes part yet. Install the package locksmith on one, and set ", settings, " in ",
    el("code", {}, "/etc/locksmith/locksmithd.yaml.d/"), ". The machine appears when its agent runs:"], "systemctl enable --now locksmithd");
}
