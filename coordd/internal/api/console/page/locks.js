// The screen Locks: who holds what, and who waits for it.

import {user} from "./api.js";
import {isOpenLatch, latchCard, roundCard} from "./barriers.js";
import {button, el, render} from "./dom.js";
import {count, duration, many, moment, since} from "./format.js";
import {askToRelease, isWaiting, openBarrier, takeAway} from "./holders.js";
import {findings, problemsOn} from "./problems.js";
import {go, link} from "./route.js";
import {fromText, label, name as keyName, typed, typedLabel} from "./bytes.js";
import {viewerRole} from "./reserved.js";
import {shareCard, summarizedIn} from "./shares.js";
import {begin, empty, grant, hint, listen, load, refused} from "./state.js";
import {events, range, timeOf, within} from "./store.js";
import {term} from "./terms.js";

export const title = "Locks";
export const letter = "l";

const kinds = {
  KIND_LOCK: ["Lock", "one holder at a time, unless they share it"],
  KIND_SEMAPHORE: ["Semaphore", "a limited number of holders at a time"],
  KIND_ELECTION: ["Election", "programs choose one of them to lead"],
  KIND_QUEUE: ["Queue", "each item goes to one program"],
  KIND_BARRIER: ["Barrier", "programs wait here until somebody opens it"],
  KIND_DOUBLE_BARRIER: ["Double barrier", "a number of parties start together"],
  KIND_LATCH: ["Latch", "programs wait here until a number of operations are done", "Latches"],
};
const shownAtFirst = 100;
const waitersAtFirst = 5;

let present = new Set(); // the kinds of the last list: their buttons stay, and keep the focus, while a click loads the next

export function show(main, {place, options}) {
  const signal = begin(draw);
  if (main.childElementCount === 0) present = new Set(); // the last screen was another one, or that of another user
  const chosen = Object.hasOwn(kinds, options.kind) ? options.kind : "";
  let wanted = keyName(place, Infinity);
  const listings = new Map(); // by path
  const open = new Set(); // those whose waiters are all shown
  let loaded = false; // all parts of the first list have come
  let answers = 0;
  let partial = false; // the user may not see all
  let most = shownAtFirst;

  function receive({reset, more, partial: hides = false, listings: changed = []}) {
    if (reset) {
      listings.clear();
      partial = hides;
    }
    for (const listing of changed) {
      if (listing.places?.length || listing.limit !== undefined) listings.set(listing.path, listing);
      else listings.delete(listing.path);
    }
    loaded ||= !more;
    if (!more) {
      present = new Set([...listings.values()].map(({kind}) => kind));
      draw();
    }
    return ++answers;
  }

  // A search for "mail/" shows each lock of the shared name "mail". Otherwise its summary stands for them.
  const showsShards = () => wanted.includes("/");

  function matching() {
    const part = typedLabel(wanted).toLowerCase();
    const found = [...listings.entries()].filter(([, {kind, name}]) => name.toLowerCase().includes(part) && (!chosen || kind === chosen))
      .filter(([, listing]) => wanted || chosen || !isOpenLatch(listing)); // they remain until somebody deletes them
    const isSummarized = summarizedIn(found.map(([, listing]) => listing));
    return found.filter(([, listing]) => showsShards() || !isSummarized(listing))
      .sort(([, a], [, b]) => a.name < b.name ? -1 : 1);
  }

  // The times of a holder never change, so the page asks once for each.
  const times = load(async (known) => {
    const all = new Map();
    for (const [, {kind, name, places = []}] of matching().slice(0, most)) {
      if (kind === "KIND_DOUBLE_BARRIER") continue; // its parties hold nothing
      for (const place of places.filter(({state}) => state === "PLACE_STATE_HOLDING")) {
        all.set(idOf(place), known.get(idOf(place)) ?? await timesOf(place, name, signal));
      }
    }
    return all;
  }, {value: new Map()});

  function draw() {
    render(main,
      el("h1", {}, title),
      el("p", {class: "lead"}, "What programs hold, so that others wait."),
      findings(problemsOn("locks")),
      el("div", {class: "bar"}, filter(), choice()),
      observed.view(() => loaded && cards(matching())));
  }

  function cards(found) {
    if (found.length === 0) return nothing(chosen, wanted, partial);
    const summaries = found.filter(([, {share}]) => share).slice(0, most).map(([id, {name, share}]) => shareCard(id, name, share));
    const locks = found.slice(0, most).filter(([, {share, places}]) => showsShards() || !share || places.some(isWaiting));
    return [summaries, locks.map(([id, listing]) => card(id, listing, {times: times.value, open, partial, redraw: draw})),
      partial && el("p", {class: "note"}, `There may be others: ${user()} may not read all keys.`),
      found.length > most && button(`Show more of ${count(found.length)}`, () => {
        most += shownAtFirst;
        times.reload();
      }, "more")];
  }

  function filter() {
    return el("form", {class: "grow", onsubmit: (event) => {
      event.preventDefault();
      go(link("locks", typed(event.target.name.value), options));
    }}, el("input", {type: "search", name: "name", value: wanted, oninput: (event) => {
      wanted = event.target.value;
      draw();
    }, placeholder: "Find a name…", "aria-label": "Find a name", autocomplete: "off", spellcheck: "false"}));
  }

  function choice() {
    const offered = Object.keys(kinds).filter((kind) => kind === chosen || present.has(kind));
    return offered.length > 0 && el("div", {class: "choice", role: "group", "aria-label": "Kind"}, ["", ...offered].map((kind) =>
      el("a", {href: link("locks", typed(wanted), {kind}), "data-key": kind, "aria-current": kind === chosen && "true"}, kind ? plural(kind) : "All")));
  }

  const observed = listen({path: "coord.v1/places/observe", request: {rounds_and_latches: true}, receive, speaks: true});
  draw();
}

const plural = (kind) => kinds[kind][2] ?? `${kinds[kind][0]}s`;
const idOf = (place) => `${place.key} ${place.create_revision}`;

// nothing says that the list is empty. It speaks only of what the filters let through.
function nothing(kind, wanted, partial) {
  const sought = `${kind ? plural(kind).toLowerCase() : "names"}${wanted ? " that match the search" : ""}`;
  const isFiltered = kind || wanted;
  if (partial) {
    const finding = isFiltered ? `No ${sought} are in use, as far as ${user()} may see.` : `Nobody holds anything here that ${user()} may see.`;
    return refused(hint(`${finding} An administrator lets a user see all holders with:`, grant(viewerRole)), "all keys");
  }
  if (isFiltered) return empty(`No ${sought} are in use.${kind ? " Choose All to see the other kinds." : ""}`);
  return empty("Nobody holds anything. Run a job under a lock, and it appears here:", "coordctl lock nightly -- sleep 60");
}

function card(id, listing, {times, open, partial, redraw}) {
  const {kind, name, limit, places = [], place_count: all = 0} = listing;
  const [kindName, meaning] = kinds[kind] ?? [kind, ""];
  const heading = [el("h2", {}, el("bdi", {}, label(name))), el("span", {class: "tag", title: meaning}, kindName)];
  if (kind === "KIND_DOUBLE_BARRIER") return roundCard(id, heading, listing);
  if (kind === "KIND_LATCH") return latchCard(id, heading, listing);

  const holding = places.filter(({state}) => state !== "PLACE_STATE_WAITING");
  const waiting = places.filter(isWaiting);
  const shown = open.has(id) ? waiting : waiting.slice(0, waitersAtFirst);
  const unlisted = Number(all) - places.length; // the member sends only the first ones, holders before waiters
  const queue = waiting.length > 0 ? `${count(waiting.length + unlisted)} waiting` : unlisted === 0 && "nobody waits";
  return el("section", {class: "card", "data-key": id},
    el("div", {class: "title"}, heading,
      limit !== undefined && el("span", {class: "note"}, `${many(limit, "place")} at a time`),
      kind !== "KIND_BARRIER" && el("span", {class: "note"}, queue)),
    el("ol", {class: "places"}, holding.map((place) => row(place, kind, times.get(idOf(place)), null, actions(place, listing, partial))),
      shown.map((place, i) => row(place, kind, {}, i + 1))),
    unlisted > 0 && waiting.length === shown.length && el("p", {class: "note"}, `${count(unlisted)} more are not listed.`),
    waiting.length > shown.length && button(`Show ${unlisted > 0 ? "the first" : "all"} ${count(waiting.length)} who wait`, () => {
      open.add(id);
      redraw();
    }, "quiet"));
}

// howLong tells how long a holder holds and has waited, as far as that is known.
function howLong(began, {came, got} = {}, waits) {
  if (!got) return began && el("span", {class: "note", title: moment(began)}, waits ? ` waits for ${since(began)}` : ` came ${since(began)} ago`);
  return el("span", {class: "note", title: `Since ${moment(got)}`}, ` holds for ${since(got)}`, got - came >= 500 && `, after waiting ${duration((got - came) / 1000)}`);
}

function row(place, kind, times, turn, buttons) {
  const {identity, host, reason, value, token, state, shared, weight, since: began, release_asked: asked, blocked_by: blocker} = place;
  const delayed = state === "PLACE_STATE_DELAYED";
  const unknown = state === "PLACE_STATE_UNKNOWN";
  return el("li", {class: turn ? "waits" : "holds", "data-key": idOf(place)},
    el("span", {class: turn ? "turn" : delayed || unknown ? "tag warn" : "tag good"},
      turn ?? (delayed ? "gone" : unknown ? "first" : kind === "KIND_ELECTION" ? "leads" : kind === "KIND_BARRIER" ? "closed" : "holds")),
    el("div", {class: "who"},
      el("strong", {}, el("bdi", {}, label(identity || value || host || "unnamed"))), host && identity && host !== identity && [" on ", el("bdi", {}, label(host))],
      howLong(began, times, turn),
      shared && el("span", {class: "tag"}, "shared"), Number(weight) > 1 && el("span", {class: "tag"}, many(weight, "place")),
      reason && el("div", {}, el("bdi", {}, reason)),
      value && identity && el("div", {class: "note"}, "says: ", el("bdi", {}, value)),
      delayed && el("div", {class: "note"}, "It ended without a release. A delay keeps others out for a moment."),
      unknown && el("div", {class: "note"}, "It holds, or it waits for a key below its name."),
      turn && blocker && el("div", {class: "note"}, "Blocked by the key ", el("bdi", {}, keyName(atob(blocker))), ". If that is no lock, move it."),
      asked && el("div", {class: "note"}, "Asked to release by ", el("bdi", {}, asked.identity || asked.host || "somebody"), asked.reason && [": ", el("bdi", {}, asked.reason)]),
      token && el("div", {class: "note token"}, term("token"), " ", el("code", {title: token}, token))),
    buttons && el("div", {class: "actions"}, buttons));
}

function actions(holder, listing, partial) {
  if (listing.kind === "KIND_BARRIER") return button("Open…", () => openBarrier(holder, listing), "quiet danger");
  return [
    holder.token && button("Ask to release…", () => askToRelease(holder, listing), "quiet"),
    Number(holder.create_revision) > 0 && button("Break…", () => takeAway(holder, listing, partial), "quiet danger"),
  ];
}

// timesOf returns when a holder came and when its turn came, in milliseconds. got is 0 if the history does not tell.
// Nothing is written when a lock passes to the next in its queue, so its turn is a deletion of other keys.
async function timesOf(place, name, signal) {
  const key = atob(place.key);
  const created = Number(place.create_revision);
  const written = await timeOf(created, signal);
  // The key of a barrier, and one below h/, is written by the grant itself.
  if (/\/(h\/[0-9a-f]{32}|closed)$/.test(key)) return {came: Date.parse(place.since), got: written};
  const queues = [key.match(/^(.*\/q\/)[rw]\/[0-9a-f]{32}$/s)?.[1], `${fromText(name)}/`]; // that of the recipes, and that of etcd
  let turn = 0;
  for (const prefix of queues.filter((prefix) => prefix && written)) {
    turn = Math.max(turn, await turnIn(prefix, prefix === queues[0], place, signal).catch((error) => {
      if (error.code === 4 || error.code === 14 || signal.aborted) throw error;
      return 0; // it is compacted, or the user may not read it
    }));
  }
  return {came: written, got: turn && await timeOf(turn, signal)};
}

// turnIn returns the revision at which a holder's turn came in a queue, or 0 if it is not in this queue.
async function turnIn(prefix, ofRecipes, place, signal) {
  const created = Number(place.create_revision);
  const {keys} = await range({...within(prefix), revision: created, keys_only: true, limit: 10_000}, signal);
  if (!keys.some((key) => key.created === created)) return 0;
  const excludes = (rest) => ofRecipes ? !place.shared || rest.startsWith("w/") : !rest.includes("/") && !(place.shared && rest.includes("-r"));
  const ahead = new Set(keys.filter((key) => key.created < created && excludes(key.key.slice(prefix.length))).map(({key}) => key));
  if (ahead.size === 0) return created;
  for await (const {key, revision} of events(within(prefix), created, ["NOPUT"], signal)) {
    if (ahead.delete(key) && ahead.size === 0) return revision;
  }
  return 0;
}
