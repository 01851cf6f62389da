// Commands for the user's terminal.

import {el} from "./dom.js";
import {say} from "./news.js";

// command shows a command line, with a button that copies it.
export const command = (line) => el("div", {class: "command"}, el("pre", {}, line),
  el("button", {type: "button", class: "quiet", "aria-label": `Copy ${line}`, onclick: ({currentTarget}) => copy(currentTarget.previousSibling)}, "Copy"));

async function copy(text) {
  try {
    await navigator.clipboard.writeText(text.textContent);
    say("The command is copied.");
  } catch { // a page that has come over HTTP from another machine has no clipboard
    getSelection().selectAllChildren(text);
    say(document.execCommand("copy") ? "The command is copied." : "The command is selected. Copy it with the keyboard.");
  }
}
