// The list of events, and their marks on the timeline.

import { $, html, svg, whenChanged } from './dom.js';

const mostEvents = 40;

const clock = (ms) => `${Math.floor(ms / 60000)}:${String(Math.floor(ms / 1000) % 60).padStart(2, '0')}`;

const list = whenChanged((events) => {
  $('events').replaceChildren(...events.map((e) => html('li', { class: e.kind }, html('time', {}, clock(e.at)), html('p', {}, e.text))));
});

/** Shows the events until a moment, the newest first. */
export function drawEvents(past) {
  const events = [];
  for (let i = past.length - 1; i >= 0 && events.length < mostEvents; i--) events.push(...(past[i].events ?? []).toReversed());
  list(events.length ? events : [{ at: past[0].at, kind: 'info', text: withoutEvents(past[0]) }]);
}

/** Explains why there is no event since a moment. The playground keeps only the latest moments, so it may not be the first. */
function withoutEvents({ number, members }) {
  if (number > 0) return 'Nothing has happened since this time. The playground keeps the events of the last five minutes.';
  if (members.length === 1) return 'The member starts.';
  return 'The members start. They know each other, but none leads yet. Soon one of them asks the others for their votes.';
}

/** Marks the events on the timeline. */
export function drawMarks(moments) {
  const last = Math.max(moments.length - 1, 1);
  const lines = { act: '', good: '', bad: '' };
  moments.forEach((m, i) => {
    for (const e of m.events ?? []) if (e.kind in lines) lines[e.kind] += `M${((i / last) * 1000).toFixed(1)} 0v10`;
  });
  $('marks').replaceChildren(...Object.entries(lines).map(([kind, d]) => svg('path', { class: kind, d })));
}
