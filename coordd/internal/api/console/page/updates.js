// A view of the screen Reboots: which machines are behind with their updates.

import {call} from "./api.js";
import {fromText, label} from "./bytes.js";
import {cell, el, render, table} from "./dom.js";
import {firstLimit, followFleet, restFactor, selection} from "./excerpt.js";
import {moment, since} from "./format.js";
import {noMachines} from "./groups.js";
import {link} from "./route.js";
// @ts-expect-error: the member generates this module
import {operatorRole, rebootKeys} from "./reserved.js";
import {begin, load, orRole, toRead} from "./state.js";
import {nameOf} from "./timeline.js";

/**
 * @typedef {{known: string, at?: string}} Occurrence
 * @typedef {{id: string, hostname: string | undefined, kernel?: string, absent?: boolean, failed?: boolean, left_out?: string, kept_back?: string,
 *   last_complete: Occurrence, reboot_wanted: Occurrence}} Machine
 * @typedef {{machines: Machine[], more: number, total: number}} Updates
 */

/**
 * @param {HTMLElement} main
 * @param {string} group
 */
export function showUpdates(main, group) {
  const signal = begin(draw);
  const needs = () => [toRead(rebootKeys), orRole(operatorRole)];

  const changes = followFleet(needs);
  const shown = selection(`updates/${group}`, () => updates.reload());
  const read = () => call("locksmith/v1/updates", {group, ...shown.fields}, signal);
  const options = {needs, restFactor, everyMillis: 4000};
  const updates = load(read, options);

  function draw() {
    render(main,
      el("div", {class: "title"}, el("h1", {}, "Updates of ", el("bdi", {}, label(group)))),
      el("p", {class: "lead"}, "The oldest come first. ",
        el("a", {href: link("reboots", fromText(group))}, "Back to the reboots")),
      changes.view(() => updates.view((/** @type {Updates} */ {machines, more, total}) => total === 0 ? noMachines(group) : [
        shown.search(total > firstLimit),
        table("cards", ["Machine", "Last complete update", "Kernel", "Wants a reboot", "Left out"], machines.map((m) => row(group, m))),
        shown.rest(machines, more)])));
  }

  draw();
}

/**
 * @param {string} group
 * @param {Machine} m
 */
function row(group, m) {
  const leftOut = [m.failed && "the update has failed", m.left_out, m.kept_back && `kept back: ${m.kept_back}`];
  return el("tr", {},
    el("th", {scope: "row"}, el("a", {href: link("reboots", fromText(group), {machine: fromText(m.id)})}, el("bdi", {}, nameOf(m))),
      m.absent && [" ", el("span", {class: "tag warn"}, "absent")]),
    cell("Last complete update", occurrence(m.last_complete, (age) => `${age} ago`, "never")),
    cell("Kernel", m.kernel && el("bdi", {}, m.kernel)),
    cell("Wants a reboot", occurrence(m.reboot_wanted, (age) => `for ${age}`, "no")),
    cell("Left out", leftOut.filter(Boolean).map((text) => el("div", {}, el("bdi", {}, text)))));
}

/**
 * Returns the age of something in a phrase, the word for never, or "unknown".
 * @param {Occurrence} occurred
 * @param {(age: string) => string} phrase
 * @param {string} never
 */
function occurrence({known, at}, phrase, never) {
  if (at) return el("span", {title: moment(Date.parse(at))}, phrase(since(at)));
  return known === "never" ? never : el("span", {class: "note"}, "unknown");
}
