// Questions to the store about keys, and changes of them. Keys and values are bytes, see bytes.js.

import {after} from "./bytes.js";
import {call, stream} from "./api.js";

const all = "\0"; // the first key that can exist, and the end of all keys
const pageKeys = 100;
let newest = 1; // revision of the store, as far as the page has seen

export const newestRevision = () => newest;

// mostChanges bounds a difference between two revisions.
export const mostChanges = 1000;

// within returns the range of the keys that begin with a prefix.
export function within(prefix) {
  return {key: prefix || all, end: after(prefix)};
}

function encoded({key, end, ...rest}) {
  return {key: btoa(key), ...(end && {range_end: btoa(end)}), ...rest};
}

function decoded(kv) {
  return {
    key: atob(kv.key),
    value: atob(kv.value ?? ""),
    created: Number(kv.create_revision),
    changed: Number(kv.mod_revision),
    writes: Number(kv.version),
    lease: kv.lease ?? "0",
  };
}

// range returns the keys in a range, and the revision of the store.
export async function range(request, signal) {
  const answer = await call("v3/kv/range", encoded(request), signal);
  newest = Math.max(newest, Number(answer.header.revision));
  return {
    keys: (answer.kvs ?? []).map(decoded),
    count: Number(answer.count ?? 0),
    more: answer.more ?? false,
    revision: Number(answer.header.revision),
  };
}

// scan returns the keys of a range with their values, in parts of about a megabyte. All are of one revision.
export async function* scan({key, end, revision}, signal) {
  for (let limit = 4; ;) {
    const part = await range({key, end, revision, limit}, signal);
    yield part.keys;
    if (!part.more) return;
    const bytes = part.keys.reduce((sum, {key, value}) => sum + key.length + value.length, 0);
    limit = Math.min(2 * limit, Math.ceil(limit * 1e6 / bytes), 256); // the next values may be much larger
    key = part.keys.at(-1).key + "\0";
    revision ||= part.revision;
  }
}

// get returns a key as it was at a revision, 0 for now, and undefined if there was none.
export async function get(key, revision = 0, signal) {
  return (await range({key, revision}, signal)).keys[0];
}

// timeOf returns when a revision was written, in milliseconds, and 0 if the store does not know it.
export async function timeOf(revision, signal) {
  try {
    return Number((await call("coord.v1/history/moment", {revision}, signal)).time_millis ?? 0);
  } catch (error) {
    if (error.code === 14) throw error;
    return 0;
  }
}

// history returns the changes of a key before a revision, newest first. 0 means all.
export async function history(key, before, signal) {
  const {changes = [], more = false} = await call("coord.v1/history/changes", {key: btoa(key), before_revision: before, limit: 20}, signal);
  return {more, changes: changes.map((change) => ({...change, revision: Number(change.revision), time: Number(change.time_millis ?? 0)}))};
}

// list returns a page of the keys that begin with a prefix, without their values. The page begins at from.
export async function list({prefix, from, revision}, signal) {
  const {key, end} = within(prefix);
  const page = await range({key: from ?? key, end, revision, limit: pageKeys, keys_only: true}, signal);
  return {...page, entries: page.keys, next: page.more ? page.keys.at(-1).key + "\0" : null};
}

// folders is list, but keys with a further "/" in their name are one folder. It skips what is in
// a folder, so a folder with a million keys costs no more than one with a hundred.
export async function folders({prefix, from, revision}, signal) {
  const entries = [];
  let page;
  let next = from ?? null;
  do {
    page = await list({prefix, from: next, revision}, signal);
    revision ||= page.revision; // what follows is of the same moment
    for (const key of page.entries) {
      const slash = key.key.indexOf("/", prefix.length + 1);
      const folder = slash < 0 ? null : key.key.slice(0, slash + 1);
      if (!folder) entries.push(key);
      else if (entries.at(-1)?.folder !== folder) entries.push({folder});
    }
    const last = entries.at(-1)?.folder;
    next = page.next && last ? after(last) : page.next;
  } while (next && entries.length < pageKeys);
  return {...page, entries, next};
}

// usage returns what the keys with a prefix take now, and then the folders below it, or the prefixes that have a limit.
export async function usage({prefix, depth, limited}, signal) {
  const {folders = [], more} = await call("coord.v1/space/getusage", {prefix: btoa(prefix), depth, limited}, signal);
  return {more, folders: folders.map(({prefix = "", keys = 0, bytes = 0, history = 0, max_keys: maxKeys = 0, max_bytes: maxBytes = 0}) =>
    ({prefix: atob(prefix), keys: Number(keys), bytes: Number(bytes), history: Number(history), maxKeys: Number(maxKeys), maxBytes: Number(maxBytes)}))};
}

// events returns what happened in a range after a revision until now, in order. Without puts it returns only
// the deletions.
export async function* events(where, revision, filters, signal) {
  if (revision >= newest) return; // a watch that begins in the future tells no progress
  const request = {create_request: encoded({...where, start_revision: revision + 1, filters})};
  // The answer to the second request comes when there are no more events.
  for await (const answer of stream("v3/watch", [request, {progress_request: {}}], signal)) {
    if (answer.canceled) { // a revision that can still be read was skipped by a restore, and nothing happened there
      await range({key: where.key, revision: Math.max(revision, 1), count_only: true}, signal).catch((error) => {
        throw /compacted/.test(error.message) ? new Error("This part of the history has been compacted.") : error;
      });
      return yield* events(where, Number(answer.compact_revision) - 1, filters, signal);
    }
    if (answer.created) continue;
    if (!answer.events) return;
    for (const {type, kv} of answer.events) {
      yield {deleted: type === "DELETE", key: atob(kv.key), revision: Number(kv.mod_revision)};
    }
  }
}

// oldest returns the first revision that can be read. Earlier ones have been compacted. known is an earlier result.
export async function oldest({key}, signal, known = 1) {
  try {
    await range({key, revision: known, count_only: true}, signal);
    return known;
  } catch (error) {
    if (!/compacted/.test(error.message)) throw error;
  }
  // A watch that begins too early is told where it may begin.
  for await (const answer of stream("v3/watch", {create_request: encoded({key, start_revision: 1})}, signal)) {
    if (answer.canceled) return Number(answer.compact_revision);
  }
}

// before returns the revision just before the last change in a range that a revision shows: one with another
// state. It is 0 if there was no change.
export async function before(where, revision, signal) {
  const newest = {revision, sort_target: "MOD", sort_order: "DESCEND", limit: 1, keys_only: true};
  let change = (await range({...where, ...newest}, signal)).keys[0]?.changed;
  for await (const event of events(where, change ?? await oldest(where, signal), ["NOPUT"], signal)) {
    if (event.revision > revision) break;
    change = event.revision;
  }
  return change ? change - 1 : 0;
}

// next returns the revision of the first change in a range after a revision, and 0 if there was none.
export async function next(where, revision, signal) {
  for await (const event of events(where, revision, [], signal)) return event.revision;
  return 0;
}

// changes returns the keys in a range that differ between two revisions, with their state at both.
export async function changes(where, from, to, signal) {
  const changed = {revision: to, min_mod_revision: from + 1, limit: mostChanges + 1, keys_only: true};
  const written = new Map((await range({...where, ...changed}, signal)).keys.map((key) => [key.key, key]));
  const keys = new Set(written.keys());
  for await (const event of events(where, from, ["NOPUT"], signal)) {
    if (event.revision > to || keys.size > mostChanges) break;
    keys.add(event.key);
  }
  if (keys.size > mostChanges) {
    throw new Error(`More than ${mostChanges} keys differ. To see them, open a folder, or choose revisions that are closer.`);
  }
  const both = await Promise.all([...keys].sort().map(async (key) => {
    const then = await range({key, revision: from, keys_only: true}, signal);
    return {key, old: then.keys[0], now: written.get(key)};
  }));
  return both.filter(({old, now}) => old || now);
}

// lease returns the seconds that a lease has left, and those that it began with. Less than 0 are left
// of one that has ended.
export async function lease(id, signal) {
  const answer = await call("v3/lease/timetolive", {ID: id}, signal);
  return {left: Number(answer.TTL ?? 0), granted: Number(answer.grantedTTL ?? 0)};
}

const same = ({key, changed}) => ({key: btoa(key), target: "MOD", result: "EQUAL", mod_revision: changed});

// commit writes a key, unless it has changed since it was seen. isDone reads whether the key is as the write leaves it. Then send
// does not fail, but returns false. check looks for the write after its answer was lost.
function commit(seen, operation, isDone, check = isDone) {
  async function send() {
    const answer = await call("v3/kv/txn", {compare: [same(seen)], success: [operation]}).catch((error) => {
      if (/too large/.test(error.message)) {
        error.message = "Nothing was changed: this is too large for one request. It may have 1.5 MiB, or what --max-request-bytes says.";
      }
      throw error;
    });
    // A browser repeats a request whose connection breaks, so the other change may be this one.
    if (!answer.succeeded && !await isDone()) throw new Error("Somebody else has changed this meanwhile. Nothing was written. Look at the new state first.");
    return Boolean(answer.succeeded);
  }
  return {send, check};
}

// successor returns the change that followed a state of a key, if there is one. Others may have changed the key again since.
async function successor({key, changed, revision}) {
  for (let before = 0, found; ;) {
    const {changes, more} = await history(key, before);
    found = changes.findLast((change) => change.revision > (changed || revision)) ?? found;
    if (!more || found !== changes.at(-1)) return found;
    before = found.revision;
  }
}

// saving returns the change that writes a value, for write in outcome.js. seen is the key as the user saw it at a revision;
// undefined means that there was none. The key keeps its lease.
export function saving(key, value, seen, revision) {
  const from = {key, changed: seen?.changed ?? 0, revision};
  return commit(from, {request_put: {key: btoa(key), value: btoa(value), ignore_lease: Boolean(seen)}}, async () => {
    const change = await successor(from);
    return Boolean(change) && !change.deleted && atob(change.value ?? "") === value;
  });
}

// removing returns the change that deletes a key, if it is still as it was seen.
export function removing(seen) {
  const isAbsent = async () => !await get(seen.key);
  const wasDeleted = async () => (await get(seen.key))?.created !== seen.created; // it may have been created again since
  return commit(seen, {request_delete_range: {key: btoa(seen.key)}}, isAbsent, wasDeleted);
}

// removingAll returns the change that deletes a range in one transaction, unless one of its keys was created or changed after a
// revision. Its answer is {succeeded, deleted}. After a lost answer, the number is not known.
export function removingAll(where, revision) {
  async function send() {
    const {succeeded, responses} = await call("v3/kv/txn", {
      compare: [encoded({...where, target: "MOD", result: "LESS", mod_revision: revision + 1})],
      success: [{request_delete_range: encoded(where)}],
    });
    return {succeeded, deleted: Number(responses?.[0].response_delete_range.deleted ?? 0)};
  }

  async function check() {
    const survivors = await range({...where, max_create_revision: revision, limit: 1, keys_only: true});
    return survivors.keys.length === 0 && {succeeded: true};
  }

  return {send, check};
}

// mayChange reports whether the user may read and write a key. Its comparison never holds.
export function mayChange(key) {
  return call("v3/kv/txn", {compare: [same({key, changed: -1})], success: [{request_put: {key: btoa(key)}}]}).then(() => true, ({code}) => code !== 7);
}

const previewBytes = 300_000; // of a page of keys

// previews returns the values of neighbouring keys, a few at first, until they become many bytes. One large value says
// little about its neighbours, so it counts only as a third of that limit.
export async function* previews(keys, revision, signal) {
  let bytes = 0;
  const end = keys.at(-1) + "\0";
  for (let from = 0, limit = 5; from < keys.length && bytes < previewBytes; from += limit, limit *= 2) {
    const part = (await range({key: keys[from], end, revision, limit}, signal)).keys;
    bytes += part.reduce((sum, {value}) => sum + Math.min(value.length, previewBytes / 3), 0);
    yield* part;
  }
}

// lastChanges returns the revision of the last change of each of some sorted keys, and undefined for one that does not exist.
// Keys that are close to each other need only one request.
export async function lastChanges(keys, signal) {
  const found = new Map();
  for (let rest = keys; rest.length > 0;) {
    const page = await range({key: rest[0], end: rest.at(-1) + "\0", limit: pageKeys, keys_only: true}, signal);
    for (const {key, changed} of page.keys) found.set(key, changed);
    rest = page.more ? rest.filter((key) => key > page.keys.at(-1).key) : [];
  }
  return keys.map((key) => found.get(key));
}
