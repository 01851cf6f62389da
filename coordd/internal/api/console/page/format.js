// Numbers, sizes and times as people read them.

export function count(n) {
  return Number(n).toLocaleString("en");
}

// many returns a number with its noun: "1 key", "3 keys".
export function many(n, one, more = one + "s") {
  return `${count(n)} ${Number(n) === 1 ? one : more}`;
}

export function size(bytes) {
  let n = Number(bytes);
  for (const unit of ["bytes", "KiB", "MiB"]) {
    if (n < 1024) return unit === "bytes" ? many(n, "byte") : `${digits(n)} ${unit}`;
    n /= 1024;
  }
  return `${digits(n)} GiB`;
}

// digits returns a number with about two digits that matter.
export function digits(n) {
  return n < 10 && n !== Math.round(n) ? n.toFixed(1) : count(Math.round(n));
}

export function duration(seconds) {
  const s = Math.max(0, Math.round(seconds));
  if (s < 120) return `${s} s`;
  if (s < 7200) return `${Math.round(s / 60)} min`;
  if (s < 172800) return `${Math.round(s / 3600)} h`;
  return `${Math.round(s / 86400)} days`;
}

// since returns how long ago a moment was: a Date, milliseconds, or a text of RFC 3339.
export function since(time) {
  return duration((Date.now() - new Date(time)) / 1000);
}

// moment returns a time of RFC 3339 in the reader's time zone.
export function moment(time) {
  return new Date(time).toLocaleString("sv"); // 2026-03-01 02:10:00
}

// exactly returns the time of a change as coordctl reads it, in any time zone: 2026-03-01T02:10:00.250+01:00.
export function exactly(millis) {
  const offset = -new Date(millis).getTimezoneOffset() * 60_000;
  const zone = new Date(Math.abs(offset)).toISOString().slice(11, 16);
  return new Date(millis + offset).toISOString().replace("Z", offset ? (offset < 0 ? "-" : "+") + zone : "Z");
}

// when returns a moment with its distance from now: "2026-03-01 02:10, in 3 h".
export function when(time) {
  const seconds = (new Date(time) - Date.now()) / 1000;
  return seconds < 1 ? "now" : `${moment(time).slice(0, -3)}, in ${duration(seconds)}`;
}

export function clock(date) {
  return date.toLocaleTimeString("sv");
}
