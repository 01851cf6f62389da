// What people type into fields. Each reader takes a text and returns {value, says}: what it means, and that in words.
// The member reads all but the names of keys, with the parsers of the commands.

import {call} from "./api.js";
import {name, typed, typedLabel} from "./bytes.js";

const byMember = (kind) => (text) => call("console/parse", {kind, text, zone: Intl.DateTimeFormat().resolvedOptions().timeZone});

export const readSize = byMember("size"); // bytes, as digits
export const readCount = byMember("count"); // digits
export const readDuration = byMember("duration"); // as the API takes it
export const readSince = byMember("since"); // from when on data are kept; RFC 3339
export const readFuture = byMember("future"); // RFC 3339
export const readList = byMember("list");
export const readPeerURL = byMember("peer-url");

// A space at the edge of a name is mostly a slip, and cannot be seen in a field.
function refuseSpace(text, shown) {
  if (text !== text.trim()) throw new Error(`Is the space part of the name? Write ${shown} if it is, and ${text.trim() || "nothing"} if not.`);
}

// readKey returns the bytes of a name.
export async function readKey(text) {
  const [value, shown] = [typed(text), name(typed(text), Infinity)];
  refuseSpace(text, shown);
  return {value, says: shown !== text && `This is the name ${shown}`};
}

// readLabel returns the name of a new user or role.
export async function readLabel(text) {
  const {says} = await readKey(text);
  const checked = await byMember("name")(typedLabel(text));
  return {...checked, says: says || checked.says};
}
