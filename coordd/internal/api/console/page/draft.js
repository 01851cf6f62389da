// A draft is text on a screen that the user has typed and not saved. Whatever would end the screen asks first.

import {confirmDiscard, guardUnload} from "./dialog.js";
import {go} from "./route.js";

/** @type {{describe: () => string, signal: AbortSignal} | undefined} */
let guarded;

const describeDraft = () => guarded && !guarded.signal.aborted ? guarded.describe() : "";

/**
 * Protects the draft of a screen until the signal ends.
 * @param {() => string} describe returns a sentence about what would be lost, and "" if there is no draft
 * @param {AbortSignal} signal
 */
export function guardDraft(describe, signal) {
  guarded = {describe, signal};
  guardUnload(describe, signal);
}

export const hasDraft = () => describeDraft() !== "";

/** Returns true if there is no draft, or the user gives it up. */
export const mayLeave = async () => !hasDraft() || confirmDiscard(describeDraft());

/**
 * Calls show for each new address, unless the user keeps a draft. Links, shortcuts, searches and the browser's Back all
 * pass here.
 * @param {() => void} show
 */
export function followAddress(show) {
  let shown = location.hash;
  let isAsking = false;

  addEventListener("hashchange", async () => {
    if (isAsking || location.hash === shown) return;

    if (hasDraft()) {
      isAsking = true;
      const agreed = await mayLeave();
      isAsking = false;
      if (!agreed) return go(shown);
    }

    shown = location.hash;
    show();
  });
}
