// The writes of the last half minute: one bar for each moment, and a line for each new leader.

import { $, svg, write, number } from './dom.js';

const span = 30000; // milliseconds
const width = 760;
const height = 96;
const most = 14; // writes in a moment whose bar has the full height

export function drawWrites(moment, past) {
  const bars = ['', '', ''];
  const elections = [];
  let term = 0;
  const begin = past.findIndex((m) => m.at > moment.at - span);
  for (const m of past.slice(Math.max(begin - 1, 0))) {
    const x = width - ((moment.at - m.at) / span) * width - 3;
    let y = height;
    m.writes.now.forEach((n, outcome) => {
      if (n === 0) return;
      const top = Math.max(y - (n / most) * height, 0);
      bars[outcome] += `M${x.toFixed(1)} ${y.toFixed(1)}V${top.toFixed(1)}`;
      y = top;
    });
    const now = Math.max(...m.members.map((one) => (one.role === 'leader' ? one.term : 0)));
    if (now > term && term > 0) elections.push(svg('path', { class: 'election', d: `M${x.toFixed(1)} 0V${height}` }, svg('title', {}, `term ${now} begins`)));
    term = Math.max(term, now);
  }
  const kinds = ['acknowledged', 'refused', 'unknown'];
  $('chart').replaceChildren(...elections, ...bars.map((d, i) => svg('path', { class: kinds[i], d })));
  kinds.forEach((kind, i) => write($(kind), number(moment.writes.total[i])));
  const { found, lost } = moment.writes;
  write($('unknown-more'), found + lost ? `found later: ${number(found)} stored, ${number(lost)} not` : 'no answer came');
}
