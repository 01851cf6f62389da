// The questions of the screen Locks: asking a holder to release, taking its place away, and opening a barrier.

import {call, stream, user} from "./api.js";
import {label} from "./bytes.js";
import {ask} from "./dialog.js";
import {el} from "./dom.js";
import {count, many, moment} from "./format.js";
import {get} from "./store.js";

/**
 * The parts of coord.v1's Place and Listing that the questions need. JSON has 64-bit numbers as strings.
 * @typedef {{key: string, create_revision: string, state: string, token?: string, identity?: string, host?: string, value?: string,
 *   reason?: string, weight?: string, release_asked?: {reason?: string}}} Place
 * @typedef {{kind: string, name: string, places: Place[]}} Listing
 * @typedef {{change: (change: object) => Promise<unknown>}} Tools
 */

const namedHolders = 5;

/** @param {Place} place */
export const isWaiting = ({state}) => state === "PLACE_STATE_WAITING";

/** @param {Place} place */
function nameOf({identity, value, host}) {
  const name = identity || value || host;
  if (!name) return "an unnamed program";
  return host && host !== name ? `${label(name)} on ${label(host)}` : label(name);
}

/** @param {Place} place */
const reasonOf = ({reason}) => reason && el("p", {}, "Its reason or command: ", el("bdi", {}, reason));

/**
 * Reads the place of a holder from the store. It returns undefined if the holder has gone.
 * @param {Place} holder
 * @returns {Promise<Place | undefined>}
 */
async function readAgain({token}) {
  for await (const {listings = [], more} of stream("coord.v1/places/observe", {})) {
    const places = /** @type {Listing[]} */ (listings).flatMap((listing) => listing.places ?? []);
    const found = places.find((place) => place.token === token);
    if (found || !more) return found;
  }
}

/**
 * @param {Place} holder
 * @param {Listing} listing
 */
export const askToRelease = (holder, {name}) => ask({
  title: `Ask ${nameOf(holder)} to release ${label(name)}?`, action: "Ask", danger: false,
  text: [reasonOf(holder), "Nothing is taken away. A command that was started with --yield gets SIGTERM. Any other holder learns your reason and decides."],
  fields: {reason: {label: "Reason", maxlength: 300}},
  run: (/** @type {{reason: string}} */ {reason}, /** @type {Tools} */ {change}) => change({
    send: () => call("coord.v1/holds/asktorelease", {token: holder.token, name, reason, identity: user()}),
    check: () => readAgain(holder).then((place) => !place || place.release_asked && (place.release_asked.reason ?? "") === reason),
    news: "The holder has been asked.",
  }),
});

/**
 * Returns the change that removes a place.
 * @param {Place} place
 * @param {string} reason
 */
const breaking = ({key, create_revision: revision}, reason) => ({
  send: () => call("coord.v1/places/break", {key, create_revision: revision, reason, identity: user()}),
  check: async () => (await get(atob(key)))?.created !== Number(revision),
});

/**
 * @param {Place} holder
 * @param {Listing} listing
 * @param {boolean} isPartial whether the user may not see all places
 */
export const takeAway = (holder, listing, isPartial) => ask({
  title: `Take ${label(listing.name)} away from ${nameOf(holder)}?`, action: "Take it away", danger: true,
  text: [
    reasonOf(holder),
    `If ${nameOf(holder)} runs a command under coordctl, that command is killed. A holder that does not notice may still work: ` +
      "only databases that check fencing tokens refuse its writes. Make sure first that it has stopped.",
    `As of ${moment()}: ${describeOutcome(holder, listing)}`, // waiters and holders may come while the question is open
    isPartial && `There may be holders and waiters that ${user()} may not see.`,
  ],
  fields: {reason: {label: "Reason", required: true, maxlength: 300}},
  run: (/** @type {{reason: string}} */ {reason}, /** @type {Tools} */ {change}) =>
    change({...breaking(holder, reason), news: `It has been taken away from ${nameOf(holder)}.`}),
});

/**
 * Says what remains without a holder. It promises no grant: a waiter may need more places, or be blocked by a key.
 * @param {Place} holder
 * @param {Listing} listing
 */
function describeOutcome(holder, {kind, places}) {
  const others = places.filter((place) => place !== holder && !isWaiting(place));
  const next = places.find(isWaiting);
  const remaining = others.length > 0 ? `${listHolders(others)} ` : "";

  if (kind === "KIND_QUEUE") return `${remaining}The item of this consumer is delivered again, unless it has reached its limit of claims.`;
  if (kind === "KIND_SEMAPHORE") {
    const waiter = next ? `${nameOf(next)} waits until enough places are free for it.` : "Nobody waits.";
    return `${remaining}This frees ${many(Number(holder.weight ?? 0) || 1, "place")}. ${waiter}`;
  }

  if (others.length > 0) return `${remaining}So this does not free it${next ? ` for ${nameOf(next)}` : ""}.`;
  if (kind === "KIND_ELECTION") return next ? `The next candidate is ${nameOf(next)}.` : "There is no other candidate, so nobody leads afterwards.";
  return next ? `The next in the queue is ${nameOf(next)}.` : "Nobody waits for it.";
}

/** @param {Place[]} holders */
function listHolders(holders) {
  const names = holders.slice(0, namedHolders).map((place) => nameOf(place) + (place.state === "PLACE_STATE_DELAYED" ? " (in its lock delay)" : ""));
  if (holders.length > namedHolders) names.push(`and ${count(holders.length - namedHolders)} more`);
  return `${holders.length === 1 ? "Another holder remains" : "Other holders remain"}: ${names.join(", ")}.`;
}

/**
 * Nobody holds a barrier who could read a reason, so the question asks for none.
 * @param {Place} closed
 * @param {Listing} listing
 */
export const openBarrier = (closed, {name}) => ask({
  title: `Open the barrier ${label(name)}?`, action: "Open", danger: true,
  text: [
    el("p", {}, `It was closed by ${nameOf(closed)}`, closed.reason ? [": ", el("bdi", {}, closed.reason)] : "."),
    "All programs that wait at it continue. So do those that come later, until somebody closes it again.",
  ],
  run: (/** @type {object} */ _, /** @type {Tools} */ {change}) => change({...breaking(closed, "opened in the console"), news: "The barrier has been opened."}),
});
