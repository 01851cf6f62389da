// One key: its value, its lease, and changing it.

import {label, name} from "./bytes.js";
import {ask} from "./dialog.js";
import {button, el} from "./dom.js";
import {guardDraft, mayLeave} from "./draft.js";
import {count, duration, exactly, many} from "./format.js";
import {oldestRevision} from "./history.js";
import {say, unsay} from "./news.js";
import {write} from "./outcome.js";
import {coordinationRisk, isCoordination} from "./prefix.js";
import {restore} from "./restore.js";
import {go} from "./route.js";
import {empty, load, redraw, toRead} from "./state.js";
import {get, history, lease, newestRevision, range, removing, saving} from "./store.js";
import {term} from "./terms.js";
import {editable, flow, panel, parse, valueDifference, wrongLine} from "./value.js";

// detail shows the chosen key. It calls changed after it has written.
export function detail(at, address, signal, changed) {
  const {key, revision} = at;
  let valueState = {};
  let editing; // what editable returns, and {initialText, seen, revision, review, busy, problem}
  let pages = 1; // of the history

  // shown is the key as it is, or was at the revision. Then other is the key now, or at the revision to compare with.
  const state = load(async (old) => {
    const shown = await get(key, revision, signal);
    const later = revision ? await range({key, revision: at.other}, signal) : undefined;
    if (at.edit && !old && !editing) edit(shown);
    return {shown, other: later?.keys[0], seen: later?.revision};
  }, {needs: () => toRead(key, false)});

  const left = load(async () => { // of its lease
    const id = !revision && (await range({key, keys_only: true}, signal)).keys[0]?.lease;
    return id && id !== "0" && {...await lease(id, signal), at: Date.now()};
  }, {everyMillis: 4000});

  const past = load(async (old) => {
    let all = await history(key, 0, signal);
    const first = oldestRevision();
    if (old?.pages === pages && old.first === first && old.changes[0]?.revision === all.changes[0]?.revision && pages > 1) return old;
    for (let n = 1; n < pages && all.more; n++) {
      const {changes, more} = await history(key, all.changes.at(-1).revision, signal);
      all = {changes: [...all.changes, ...changes], more};
    }
    return {...all, pages, first};
  }, {versionOf: (version) => `${version} ${oldestRevision()}`});

  function written() {
    for (const piece of [state, past]) piece.reload();
    changed();
  }

  function edit(seen) {
    const value = editable(seen?.value ?? "");
    editing = {...value, initialText: value.text, seen, revision: newestRevision()};
    redraw();
    focusEditor();
  }

  guardDraft(() => {
    if (!editing || editing.text === editing.initialText) return "";
    return editing.busy ? `The key ${name(key)} is still being saved. If that fails, your text is lost.` : `The new value of ${name(key)} is not saved.`;
  }, signal);

  const leave = () => {
    editing = null;
    if (at.edit && !signal.aborted) go(address({edit: ""}));
    redraw();
  };

  const cancel = async () => await mayLeave() && leave();

  async function save() {
    const own = editing;
    const show = (busy, problem) => {
      Object.assign(own, {busy, problem});
      redraw();
    };
    unsay();
    show(true);
    try {
      await write({title: `Save ${name(key)}`, warn: (why) => show(true, why), ...saving(key, parse(own), own.seen, own.revision)});
      say("Saved.");
      written();
      leave();
    } catch (error) {
      show(false, error.code === 7 ? "Nothing was written: this needs permission to read and write the key." : error.message);
      if (signal.aborted) say(own.problem);
    }
  }

  // deleteKey gets the key as the user saw it: it may change while the question is open.
  const deleteKey = (shown) => ask({
    title: `Delete the key ${name(key)}?`, text: describeLoss(shown), action: "Delete", danger: true,
    run: (_, {change}) => change({...removing(shown), news: describeDeletion}).then(written),
  });

  async function describeDeletion(hasDeleted) {
    if (await get(key)) return "The key was deleted, but it has been created again since.";
    return hasDeleted ? "Deleted." : "The key had already been deleted.";
  }

  const writeBack = async (seen) => await restore({key}, revision, seen, signal) && go(address({revision: 0}));

  function view() {
    return el("section", {class: "panel", "data-key": key, "aria-label": "Chosen key"},
      el("div", {class: "title"}, el("h2", {class: "key"}, el("bdi", {}, name(key, 2000))),
        el("a", {class: "close", href: address({key: ""}), "aria-label": "Close this key"}, "×")),
      editing ? editor(editing, state.value ? state.value.shown : editing.seen, cancel, save) // also while the key cannot be read
        : state.view(({shown, other}) => [content(shown, other), changes()]));
  }

  function content(shown, other) {
    const change = () => edit(shown);
    if (!shown && !revision) return [empty("There is no such key now. If there was one, its history below shows it."), button("Create it", change)];
    return [
      shown ? facts(shown) : empty("There was no such key at this revision."),
      revision > 0 && since(shown, other),
      shown && panel(shown.value, valueState, (chosen) => {
        valueState = chosen;
        redraw();
      }),
      !revision && el("div", {class: "actions"}, button("Edit", change), button("Delete…", () => deleteKey(shown), "danger")),
    ];
  }

  // changes lists who changed the key, and when. Each line leads to the state after it, which can be restored.
  function changes() {
    const earlier = () => {
      pages++;
      past.reload();
    };
    const stateAfter = (change) => Math.max(change.revision, oldestRevision()); // a compaction keeps the last change before it
    return el("section", {class: "changes"}, el("h3", {}, "History"), past.view(({changes, more}) => [
      changes.length === 0 ? el("p", {class: "note"}, "No change is known.") : el("table", {}, el("tbody", {}, changes.map((change) =>
        el("tr", {class: stateAfter(change) === revision && "chosen"},
          el("td", {}, el("a", {href: address({revision: stateAfter(change)})}, change.time ? exactly(change.time) : `Revision ${count(change.revision)}`)),
          el("td", {}, el("bdi", {}, label(change.user ?? ""))),
          el("td", {}, change.expired ? "deleted: its lease expired" : change.deleted ? "deleted" : change.version === "1" ? "created" : "changed"))))),
      more && button("Earlier changes", earlier, "more"),
      changes.length > 1 && !revision && el("p", {class: "note"}, "Choose a time to see that state, or to restore it.")]));
  }

  // since shows what has become of the key after the chosen revision.
  function since(shown, other) {
    const until = at.other ? `revision ${count(at.other)}` : "now";
    if (!shown && !other) return el("p", {class: "note"}, at.other ? `There was none at ${until} either.` : "There is none now either.");
    if (shown?.changed === other?.changed) return el("p", {class: "note"}, `It did not change until ${until}.`);
    return [
      el("div", {class: "title"}, el("h3", {}, `What changed until ${until}`),
        !at.other && button("Restore…", () => writeBack(state.value.seen), "danger")),
      !other && el("p", {}, "The key was deleted."),
      valueDifference(shown?.value ?? "", other?.value ?? ""),
      shown && el("h3", {}, "Value then"),
    ];
  }

  function facts(shown) {
    return el("p", {class: "facts note"},
      el("span", {}, "Changed at ", term("revision"), ` ${count(shown.changed)}`),
      el("span", {}, term("writes", "written"), ` ${many(shown.writes, "time")}`),
      shown.lease !== "0" && el("span", {}, term("lease"), revision ? " then" : left.value &&
        `: ${duration(left.value.left - (Date.now() - left.value.at) / 1000)} left of ${duration(left.value.granted)}`));
  }

  return {view};
}

// describeLoss says what the deletion of a key means.
function describeLoss(shown) {
  const slider = "The slider still shows it afterwards, until the history is compacted.";
  if (isCoordination(shown)) {
    return [el("p", {class: "summary bad"}, `This is a key of locks, jobs or reboots. Without such keys, ${coordinationRisk}. Restore does not bring it back.`), slider];
  }
  return shown.lease === "0" ? slider : `${slider} It has a lease, so Restore does not bring it back.`;
}

// editor changes the text of editing, and shows the difference before it calls save.
function editor(editing, present, cancel, save) {
  const {text, view, seen} = editing;
  const review = (on) => () => {
    Object.assign(editing, {review: on, problem: null});
    redraw();
    if (!on) focusEditor();
  };
  const oninput = ({target}) => {
    editing.text = target.value;
    redraw();
  };
  const line = (view === "JSON" || !seen && /^\s*[[{]/.test(text)) && wrongLine(text);
  const wrong = line > 0 && `This is not JSON: see line ${line}. `;
  if (!editing.review) {
    return [
      el("p", {class: "problem"}, present?.changed !== seen?.changed && "Somebody has changed the key meanwhile. Cancel to see the new value."),
      el("label", {}, view === "Hex" ? "New value, two hexadecimal digits for each byte" : editing.isLine ? "New value. It is saved in one line, as it was" : "New value",
        el("textarea", {name: "value", ...flow(text), "data-key": "edit", rows: 14, spellcheck: "false", value: text, oninput}, text)),
      el("p", {class: "problem", role: "status"}, wrong && [wrong, button("Go to it", () => select(line), "quiet")]),
      el("div", {class: "actions"}, button("Cancel", cancel), button("Review the change", review(true), "primary")),
    ];
  }
  const value = parse(editing);
  const problem = editing.problem || (value === null ? "This is not hexadecimal." : wrong);
  return [
    el("p", {}, seen ? "This will change:" : "This will be the value:"),
    value !== null && valueDifference(seen?.value ?? "", value),
    problem && el("p", {class: "problem", role: "alert"}, problem),
    el("fieldset", {class: "actions", disabled: editing.busy}, button("Back", review(false)),
      value !== null && button(wrong ? "Save anyway" : "Save", save, wrong ? "danger" : "primary")),
  ];
}

// focusEditor puts the cursor at the end of the editor's first line. Without the focus, letters would be shortcuts.
function focusEditor() {
  const field = document.querySelector("textarea");
  const end = field.value.search(/\n|$/);
  field.setSelectionRange(end, end);
  field.focus();
}

// select marks a line of the editor.
function select(line) {
  const field = document.querySelector("textarea");
  const lines = field.value.split("\n");
  const end = lines.slice(0, line).join("\n").length;
  field.focus();
  field.setSelectionRange(end - lines[line - 1].length, end);
  field.scrollTop = field.scrollHeight * line / lines.length - field.clientHeight / 2;
}
