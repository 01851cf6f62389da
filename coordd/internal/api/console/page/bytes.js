// Keys and values are bytes, not text. The page keeps them as strings with one character for each
// byte: these compare as the store orders its keys, and btoa and atob convert them for the API.

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", {fatal: true, ignoreBOM: true});

// fromText returns the bytes of a text in UTF-8.
export function fromText(text) {
  const parts = [];
  const encoded = encoder.encode(text);
  for (let at = 0; at < encoded.length; at += 8192) {
    parts.push(String.fromCharCode(...encoded.subarray(at, at + 8192)));
  }
  return parts.join("");
}

// toText returns the text that bytes are in UTF-8, or null if they are none.
export function toText(bytes) {
  try {
    return decoder.decode(toArray(bytes));
  } catch {
    return null;
  }
}

// toArray returns bytes for the browser's own functions.
export function toArray(bytes) {
  const array = new Uint8Array(bytes.length);
  for (let i = 0; i < bytes.length; i++) array[i] = bytes.charCodeAt(i);
  return array;
}

// These characters are invisible, or change the order of the text around them.
const hidden = /[\p{Cc}\p{Zl}\p{Zp}\u200b\u200e\u200f\u202a-\u202e\u2060-\u2069\ufeff]/gu;

// name returns a key as people read it, or its beginning.
export function name(bytes, most = 300) {
  const part = cut(bytes, 4 * most); // a character has up to four bytes
  const text = toText(part);
  const shown = text === null
    ? part.replace(/[^ -~]/g, (c) => "\\x" + hex(c))
    : text.replace(hidden, (c) => `\\u{${c.codePointAt(0).toString(16)}}`);
  return shown.length <= most && part === bytes ? shown : shown.slice(0, most) + "…";
}

// typed returns the bytes that somebody means who types a name as it is shown.
export function typed(text) {
  return text.split(/(\\x[0-9a-f]{2}|\\u\{[0-9a-f]{1,6}\})/i).map((part, i) => {
    if (i % 2 === 0) return fromText(part);
    const code = parseInt(part.replace(/[^0-9a-f]/gi, ""), 16);
    return part[1] === "x" ? String.fromCharCode(code) : fromText(String.fromCodePoint(Math.min(code, 0x10ffff)));
  }).join("");
}

// cut returns the first bytes, without a part of a character at the end.
export function cut(bytes, most) {
  if (bytes.length <= most) return bytes;
  let end = most;
  while (end > most - 4 && (bytes.charCodeAt(end) & 0xc0) === 0x80) end--;
  return bytes.slice(0, end);
}

export function hex(byte) {
  return byte.charCodeAt(0).toString(16).padStart(2, "0");
}

// after returns the first key that does not begin with the prefix: the end of its range. "\0" is the end of all keys.
export function after(prefix) {
  let end = prefix.length;
  while (end > 0 && prefix[end - 1] === "\xff") end--;
  return end === 0 ? "\0" : prefix.slice(0, end - 1) + String.fromCharCode(prefix.charCodeAt(end - 1) + 1);
}
