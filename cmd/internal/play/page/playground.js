// Functions that several parts of the page use.

import { $, write } from './dom.js';

const problemTime = 8000; // milliseconds
let hide;

/** Sends an action to the playground. If it refuses, the page shows the reason for some seconds. */
export async function act(action) {
  let problem = '';
  try {
    const answer = await fetch('do', { method: 'POST', body: JSON.stringify(action) });
    if (!answer.ok) problem = (await answer.text()).trim();
  } catch {
    problem = 'The playground does not answer. Does it still run?';
  }
  write($('problem'), problem);
  $('problem').hidden = !problem;
  clearTimeout(hide);
  hide = setTimeout(() => ($('problem').hidden = true), problemTime);
}

/** The leader. A disconnected former leader may believe that it still leads, so the newest term counts. */
export const leaderOf = (moment) => moment.members.filter((m) => m.role === 'leader').sort((a, b) => b.term - a.term)[0];

/** The members that vote. All other machines have a seat: learner or spare. */
export const votersOf = (moment) => moment.members.filter((m) => !m.seat);

/** The newest entry that any member has. */
export const newestOf = (moment) => Math.max(0, ...moment.members.map((m) => m.index));

/** Where each term begins in the log, as [term, first entry], after one more moment. */
export function termsAfter(before, moment) {
  const terms = before?.terms ?? [];
  const term = leaderOf(moment)?.term ?? 0;
  return term > (terms.at(-1)?.[0] ?? 0) ? [...terms, [term, before ? newestOf(before) + 1 : 0]] : terms;
}

/** The state of a member, in one or two words. */
export const roleText = (m) => (m.seat === 'spare' && m.role === 'down' ? 'removed' : null) ?? ({ frozen: 'frozen', wiped: 'disk lost', stopped: 'down' })[m.process] ?? { silent: 'no answer', alone: 'no leader' }[m.role] ?? m.role;
