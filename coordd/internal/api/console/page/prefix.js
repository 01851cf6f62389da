// Deleting all keys that begin with a prefix. The user confirms a count, and no key is deleted that was not counted.

import {name} from "./bytes.js";
import {ask} from "./dialog.js";
import {el} from "./dom.js";
import {count, many} from "./format.js";
import {say} from "./news.js";
// @ts-expect-error: the member generates this module
import {coordinationShapes} from "./reserved.js";
import {get, range, removingAll, within} from "./store.js";

const listedKeys = 100;
const searchedKeys = 10_000; // in one request
const forceWord = "force";

/** @type {{key: RegExp, value: RegExp}[]} */
const shapes = coordinationShapes.map((/** @type {{key: string, value: string}} */ shape) => (
  {key: new RegExp(shape.key), value: new RegExp(shape.value)}
));

let isBusy = false; // a second click can come before the dialog covers the button

/**
 * The keys with a prefix at one revision. keys has only the first ones. coordination is one that belongs to locks, jobs or reboots.
 * @typedef {{keys: {key: string}[], count: number, revision: number, isWholeStore: boolean, coordination?: string}} Counted
 */

/**
 * Counts the keys, and deletes them if the user agrees. If they change meanwhile, it counts and asks again.
 * @param {string} prefix not empty
 */
export async function deletePrefix(prefix) {
  if (isBusy) return;
  isBusy = true;

  try {
    for (let isRecount = false; ; isRecount = true) {
      const counted = await countKeys(prefix);
      if (counted.count === 0) return say(`No key begins with ${name(prefix)} now, so there is nothing to delete.`);

      const hasChanged = await confirmAndDelete(prefix, counted, isRecount);
      if (!hasChanged) return;
    }
  } catch (error) {
    say(`Nothing was deleted, because the keys cannot be counted: ${/** @type {Error} */ (error).message}`);
  } finally {
    isBusy = false;
  }
}

/**
 * @param {string} prefix
 * @returns {Promise<Counted>}
 */
async function countKeys(prefix) {
  const found = await range({...within(prefix), limit: listedKeys, keys_only: true});

  // A prefix such as "/" can cover everything. Not every user may count the whole store.
  const all = await range({...within(""), revision: found.revision, count_only: true}).catch((error) => {
    if (error.code !== 7) throw error;
  });
  return {...found, isWholeStore: all?.count === found.count, coordination: await findCoordination(prefix, found.revision)};
}

/**
 * Reports whether a key is named after its lease, as those of locks and elections in etcd's layout are.
 * @param {string} key
 * @param {string} lease in decimal
 */
const isContender = (key, lease) => lease !== "0" && new RegExp(`/${BigInt(lease).toString(16)}(-[^/]*)?$`).test(key);

/**
 * Reports whether a key belongs to locks, jobs or reboots.
 * @param {{key: string, value: string, lease: string}} entry
 */
export const isCoordination = ({key, value, lease}) => isContender(key, lease) || shapes.some((shape) => shape.key.test(key) && shape.value.test(value));

export const coordinationRisk = "a lock can get a second holder, a job can run again, and too many machines can reboot";

/**
 * Returns the first key with a prefix that belongs to locks, jobs or reboots, if there is one.
 * @param {string} prefix
 * @param {number} revision
 */
async function findCoordination(prefix, revision) {
  for (const where = within(prefix); ; ) {
    const page = await range({...where, revision, limit: searchedKeys, keys_only: true});
    for (const {key, lease} of page.keys) {
      const needsValue = shapes.some((shape) => shape.key.test(key));
      if (isCoordination(needsValue ? await get(key, revision) : {key, value: "", lease})) return key;
    }

    if (!page.more) return;
    where.key = `${page.keys.at(-1).key}\0`;
  }
}

/**
 * Returns true if the user has agreed, but nothing was deleted because the keys have changed since they were counted.
 * @param {string} prefix
 * @param {Counted} counted
 * @param {boolean} isRecount
 */
async function confirmAndDelete(prefix, counted, isRecount) {
  const where = within(prefix);
  let hasChanged = false;

  /**
   * @param {{number: string, force?: string}} fields
   * @param {{signal: AbortSignal, change: (change: object) => Promise<{succeeded?: boolean, deleted?: number}>}} tools
   */
  async function run({number, force}, {signal, change}) {
    if (number.replace(/[,\s]/g, "") !== String(counted.count)) throw new Error(`Type ${count(counted.count)} to delete these keys.`);
    if (counted.coordination && force?.trim() !== forceWord) throw new Error(`Type ${forceWord} to delete the keys of locks, jobs or reboots too.`);

    // The transaction notices keys that were created or changed. It cannot notice those that are gone.
    hasChanged = (await range({...where, count_only: true}, signal)).count !== counted.count;
    if (hasChanged) return;

    const {succeeded, deleted = counted.count} = await change(removingAll(where, counted.revision));
    hasChanged = !succeeded;
    if (succeeded) say(describeDeletion(deleted, counted.count));
  }

  await ask({
    title: `Delete ${many(counted.count, "key that begins", "keys that begin")} with ${name(prefix)}?`, action: "Delete", danger: true,
    text: describeKeys(counted, isRecount),
    fields: {
      number: {label: "To confirm, type the number of keys", inputmode: "numeric", required: true, autofocus: true},
      ...(counted.coordination && {force: {label: `To delete the keys of locks, jobs or reboots too, type ${forceWord}`}}),
    },
    run,
  });
  return hasChanged;
}

/**
 * @param {Counted} counted
 * @param {boolean} isRecount
 */
const describeKeys = ({keys, count: all, isWholeStore, coordination}, isRecount) => [
  isRecount && el("p", {class: "summary warn", role: "alert"}, "Somebody has changed these keys meanwhile, so nothing was deleted. This is the new count. ",
    "If they change all the time, stop the program that writes them, or use ", el("code", {}, "coordctl del --prefix"), "."),
  isWholeStore && el("p", {class: "summary bad"}, "This deletes every key in the store."),
  coordination && el("p", {class: "summary bad"}, `This includes keys of locks, jobs or reboots, such as ${name(coordination)}. `,
    `Without them, ${coordinationRisk}. Restore does not bring them back.`),
  el("pre", {class: "value", tabindex: 0, "aria-label": "Keys to delete"},
    keys.map(({key}) => `${name(key)}\n`), all > keys.length && `and ${count(all - keys.length)} more`),
  "The slider still shows them afterwards, until the history is compacted. " +
    "Keys that have a lease are deleted too, and Restore does not bring those back.",
];

/**
 * @param {number} deleted
 * @param {number} counted
 */
function describeDeletion(deleted, counted) {
  const gone = deleted < counted ? ` ${many(counted - deleted, "key was", "keys were")} already gone.` : "";
  return `Deleted ${many(deleted, "key")}.${gone}`;
}
