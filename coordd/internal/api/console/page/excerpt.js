// How the screens Reboots and Rollouts read a fleet of any size: each asks for one excerpt, again after each change.

import {label, typedLabel} from "./bytes.js";
import {button, el} from "./dom.js";
import {many} from "./format.js";
import {listen} from "./state.js";

export const firstLimit = 50; // machines
export const restFactor = 10; // of the pieces for which the member reads the whole fleet

// followFleet is the stream of both screens. Each line is a new version, also the first one of a new connection.
export function followFleet(needs) {
  let version = 0;
  return listen({path: "locksmith/v1/changes", needs, receive: () => ++version});
}

let last; // it stays while the user opens and closes machines

// selection returns the fields that ask for the machines of a list, and the controls that change them.
export function selection(list, reload) {
  if (last?.list !== list) last = {list, fields: {limit: firstLimit, find: ""}};
  const {fields} = last;
  const change = (next) => {
    Object.assign(fields, next);
    reload();
  };
  return {
    fields, change,
    search: (isLong) => (isLong || fields.find) && el("input", {
      type: "search", name: "find", value: label(fields.find), placeholder: "Show only machines whose name contains…", maxlength: 80,
      "aria-label": "Part of a machine's name", autocomplete: "off", spellcheck: "false",
      oninput: ({target}) => change({find: typedLabel(target.value.trim()), limit: firstLimit}),
    }),
    rest: (shown, more) => more > 0
      ? el("div", {class: "bar"}, button("Show more", () => change({limit: 4 * fields.limit})),
        el("span", {class: "note"}, `${many(more, "more machine is", "more machines are")} not shown.`))
      : shown.length === 0 && fields.find && el("p", {class: "note"}, "No machine has such a name."),
  };
}

// above joins what comes before the search field. As one element, it lets the field keep its place, and so the focus.
export const above = (...parts) => el("div", {class: "stack"}, parts);

// matching leaves out the machines that an excerpt has although the search does not find them.
export const matching = (machines) => machines.filter(({unmatched}) => !unmatched);
