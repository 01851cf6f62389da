// A question can stay open for minutes. Before its action is sent, the page reads its subject again.
//
// A change in the short time until the commit goes unnoticed, unless the member compares it too. Such a change has the same
// effect as one just after the action, which nothing could refuse.

/**
 * Throws an error if the facts about the subject of a question are no longer those that the user saw.
 * @template T
 * @param {T} shown
 * @param {T | undefined} current
 * @param {(subject: T) => unknown} factsOf returns all that the decision rests on, without estimates and progress messages
 * @param {string} what has happened, if they differ
 */
export function requireUnchanged(shown, current, factsOf, what) {
  if (current && JSON.stringify(factsOf(current)) === JSON.stringify(factsOf(shown))) return;
  throw new Error(`${what}. Nothing was changed: close this question, and decide again.`);
}
