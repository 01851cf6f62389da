// The card of the screen Locks for a name whose shards are shared by workers.

import {fromText, label} from "./bytes.js";
import {el} from "./dom.js";
import {count, many} from "./format.js";
import {link} from "./route.js";

/**
 * The parts of coord.v1's Share and Listing that the card shows. JSON omits empty lists.
 * @typedef {{identity?: string, host?: string, shards?: number[], stopping?: boolean}} Worker
 * @typedef {{shards: number, workers?: Worker[], unowned?: number[]}} Share
 * @typedef {{kind: string, name: string, places?: object[], share?: Share}} Listing
 */

/**
 * Returns "mail/" for the locks "mail/7" and "mail/workers".
 * @param {string} name
 */
const parentOf = (name) => name.slice(0, name.lastIndexOf("/") + 1);

/**
 * Returns a function that reports whether a lock is a shard about which its summary says all: it has a holder and no waiter.
 * @param {Listing[]} listings
 * @returns {(listing: Listing) => boolean}
 */
export function summarizedIn(listings) {
  const counts = new Map(listings.flatMap(({name, share}) => share ? [[parentOf(name), share.shards]] : []));
  return ({kind, name, places = []}) => {
    const shard = name.slice(parentOf(name).length);
    const shards = counts.get(parentOf(name)) ?? 0;
    return kind === "KIND_LOCK" && places.length === 1 && /^(0|[1-9]\d*)$/.test(shard) && Number(shard) < shards;
  };
}

/**
 * @param {string} id
 * @param {string} lock the lock of the workers
 * @param {Share} share
 */
export function shareCard(id, lock, {shards, workers = [], unowned = []}) {
  const prefix = parentOf(lock);
  return el("section", {class: "card", "data-key": `${id} share`},
    el("div", {class: "title"},
      el("h2", {}, el("bdi", {}, label(prefix.slice(0, -1)))),
      el("span", {class: "tag", title: "workers divide them among themselves"}, "Shards"),
      el("span", {class: "note"}, `${count(shards - unowned.length)} of ${count(shards)} owned`),
      el("a", {href: link("locks", fromText(prefix))}, "Show the locks")),
    el("ol", {class: "places"},
      unowned.length > 0 && el("li", {}, el("span", {class: "tag warn"}, "unowned"), el("div", {class: "who"}, shardList(unowned))),
      workers.map(workerRow)));
}

/** @param {Worker} worker */
function workerRow({identity, host, shards = [], stopping}) {
  return el("li", {},
    el("span", {class: stopping ? "tag warn" : "tag good"}, stopping ? "stopping" : "worker"),
    el("div", {class: "who"},
      el("strong", {}, el("bdi", {}, label(identity || host || "unnamed"))),
      host && identity && host !== identity && [" on ", el("bdi", {}, label(host))],
      el("div", {class: "note"}, shardList(shards))));
}

/** @param {number[]} shards */
const shardList = (shards) => shards.length === 0 ? "no shards" : `${many(shards.length, "shard")}: ${shards.join(", ")}`;
