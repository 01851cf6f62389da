// Short news at the edge of the screen.

import {button, el, render} from "./dom.js";

/** @type {ReturnType<typeof setTimeout> | undefined} */
let timer;

/**
 * Shows news for a few seconds. A warning stays until the user closes it.
 * @param {string} text
 * @param {boolean} [warns]
 */
export function say(text, warns) {
  render(document.getElementById("notice"), el("p", {}, text, warns ? [" ", button("Close", unsay)] : ""));
  clearTimeout(timer);
  if (!warns) timer = setTimeout(unsay, 6000 + 40 * text.length);
}

/** Removes the news, which must not pass for that of the next change. */
export const unsay = () => render(document.getElementById("notice"));
