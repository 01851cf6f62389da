// Addresses of screens, as #/keys/config/?key=port. They hold all that is chosen, so that a screen can be shared.

const longest = 2000;
const long = []; // what is too long for an address; it is known in this tab alone

// path writes bytes so that "/" and common characters stay readable.
export function path(bytes) {
  if (bytes.length <= longest) return bytes.replace(/[^\w/.:@-]/g, (c) => "%" + c.charCodeAt(0).toString(16).padStart(2, "0"));
  if (!long.includes(bytes)) long.push(bytes);
  return "~" + long.indexOf(bytes);
}

function parsed(text) {
  if (text[0] === "~") return long[Number(text.slice(1))] ?? "";
  return text.replace(/%([0-9a-f]{2})/gi, (_, digits) => String.fromCharCode(parseInt(digits, 16)));
}

// link returns the address of a screen. The values of options are bytes; those that are empty are left out.
export function link(screen, place = "", options = {}) {
  const query = Object.entries(options).filter(([, value]) => value !== undefined && value !== "" && value !== 0)
    .map(([name, value]) => `${name}=${path(String(value))}`);
  return `#/${screen}/${path(place)}${query.length ? "?" + query.join("&") : ""}`;
}

// current returns what the address of the page says.
export function current() {
  const [, screen = "", place = "", query = ""] = location.hash.match(/^#\/([a-z]*)\/?([^?]*)\??(.*)$/) ?? [];
  const options = query.split("&").filter(Boolean).map((pair) => {
    const [name, value = ""] = pair.split("=");
    return [name, parsed(value)];
  });
  return {screen, place: parsed(place), options: Object.fromEntries(options)};
}

export function go(address) {
  location.hash = address;
}
