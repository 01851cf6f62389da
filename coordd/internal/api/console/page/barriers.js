// The cards of the screen Locks for the rounds of double barriers, and for latches.

import {label} from "./bytes.js";
import {el} from "./dom.js";
import {count, moment, since} from "./format.js";

/**
 * The parts of coord.v1's Place and Listing that these cards show. JSON has 64-bit numbers as strings.
 * @typedef {{key: string, state?: string, identity?: string, host?: string, reason?: string, since?: string, value?: string}} Place
 * @typedef {{kind: string, limit?: string, places?: Place[], place_count?: string}} Listing
 */

/** @type {Record<string, [word: string, style: string]>} */
const partyStates = {
  PLACE_STATE_WAITING: ["entered", "tag"],
  PLACE_STATE_UNKNOWN: ["unconfirmed", "tag warn"],
  PLACE_STATE_HOLDING: ["working", "tag good"],
};
const operationsShown = 100;

/**
 * @param {string} id
 * @param {HTMLElement[]} heading
 * @param {Listing} round
 */
export function roundCard(id, heading, {limit, places = [], place_count: all = "0"}) {
  const summary = limit === undefined ? `open, ${count(all)} still in the round` : `${count(all)} of ${count(limit)} entered`;
  return el("section", {class: "card", "data-key": id},
    el("div", {class: "title"}, heading, el("span", {class: "note"}, summary)),
    el("ol", {class: "places"}, places.map(partyRow)));
}

/** @param {Place} party */
function partyRow({key, state = "PLACE_STATE_WAITING", identity, host, reason, since: began}) {
  const [word, style] = partyStates[state];
  return el("li", {"data-key": key},
    el("span", {class: style}, word),
    el("div", {class: "who"},
      el("strong", {}, el("bdi", {}, label(identity || host || "unnamed"))),
      began && el("span", {class: "note", title: moment(Date.parse(began))}, ` came ${since(began)} ago`),
      reason && el("div", {}, el("bdi", {}, reason)),
      state === "PLACE_STATE_UNKNOWN" &&
        el("div", {class: "note"}, "If it stays unconfirmed, it has crashed or is frozen. The round then breaks when its TTL ends.")));
}

/** @param {Listing} latch */
const missing = ({limit = "0", place_count: done = "0"}) => Math.max(0, Number(limit) - Number(done));

/** @param {Listing} listing */
export const isOpenLatch = (listing) => listing.kind === "KIND_LATCH" && missing(listing) === 0;

/**
 * @param {string} id
 * @param {HTMLElement[]} heading
 * @param {Listing} latch
 */
export function latchCard(id, heading, latch) {
  const {limit, places = [], place_count: all = "0"} = latch;
  const state = missing(latch) > 0 ? `${count(missing(latch))} missing` : "open";
  const summary = `${count(Number(limit) - missing(latch))} of ${count(limit)} done, ${state}`;
  const shown = places.slice(0, operationsShown);
  const more = Number(all) - shown.length;
  return el("section", {class: "card", "data-key": id},
    el("div", {class: "title"}, heading, el("span", {class: "note"}, summary)),
    shown.length > 0 && el("p", {class: "who"}, "Done: ",
      shown.map(({value = ""}, i) => [i > 0 && ", ", el("bdi", {}, label(value))]),
      more > 0 && `, and ${count(more)} more`));
}
