// The details of one member, and the actions on it.

import { $, html, set, write, whenChanged } from './dom.js';
import { act, leaderOf, roleText } from './playground.js';

const links = [['', 'works'], ['slow', 'slow'], ['cut', 'cut']];
const disks = [[0, 'fast'], [50, '50 ms slower'], [500, '0.5 s slower']];

const choice = (label, options, change) =>
  html('select', { 'aria-label': label, onchange: (event) => change(event.target.value) }, ...options.map(([value, text]) => html('option', { value }, text)));

/** Builds the section of a member after the selection or the set of members has changed. */
const build = whenChanged(({ name, url, others, slowable }) => {
  const button = (action, text, kind = '') => html('button', { class: kind, 'data-do': action, onclick: () => act({ do: action, member: name }) }, text);
  const link = (from, to) => {
    const select = choice(`Link from ${from} to ${to}`, links, (fault) => act({ do: 'link', member: from, to, fault }));
    select.dataset.link = `${from}>${to}`;
    return html('label', {}, `${from} → ${to} `, select);
  };
  const disk = choice(`Disk of ${name}`, disks, (delay) => act({ do: 'disk', member: name, delay: Number(delay) }));
  disk.id = 'disk';
  $('member').replaceChildren(
    html('h2', { id: 'member-title' }, `Member ${name}`),
    html('p', { class: 'lead' }, html('span', { id: 'member-role' }), ' · ', html('code', {}, url), ' ', html('a', { id: 'member-console', target: '_blank', rel: 'noreferrer' })),
    html('div', { class: 'buttons' }, button('start', 'Start', 'primary'), button('kill', 'Kill', 'danger'), button('freeze', 'Freeze'), button('restart', 'Restart'), button('wipe', 'Destroy the disk', 'danger'), button('remove', 'Remove')),
    html('div', { class: 'choices' },
      slowable ? html('label', {}, 'Disk ', disk) : html('span', {}, 'This system cannot slow down a disk: that needs Linux with seccomp.'),
      ...others.flatMap((other) => [link(name, other), link(other, name)])),
    html('h3', {}, 'Its log file'),
    html('pre', { id: 'member-log', tabindex: 0, 'aria-label': `Log file of ${name}` }));
});

export function drawMember(moment, name) {
  const m = moment.members.find((one) => one.name === name);
  build({ name, url: m.url, slowable: m.disk >= 0, others: moment.members.map((one) => one.name).filter((one) => one !== name) });
  write($('member-role'), `${roleText(m)}${m.pid ? `, process ${m.pid}` : ''}`);
  write($('member-log'), m.log?.join('\n') || 'nothing yet');
  const runs = m.process === 'running';
  drawConsoleLink(runs ? m : leaderOf(moment), runs);
  const possible = { start: !runs, kill: runs || m.process === 'frozen', freeze: runs, restart: runs, wipe: m.process !== 'wiped', remove: moment.members.length > 1 };
  for (const button of $('member').querySelectorAll('button')) set(button, 'disabled', !possible[button.dataset.do]);
  write($('member').querySelector('[data-do=start]'), m.process === 'frozen' ? 'Let it go on' : m.process === 'wiped' ? 'Start with an empty disk' : 'Start');
  if (m.disk >= 0) choose($('disk'), m.disk);
  for (const select of $('member').querySelectorAll('[data-link]')) {
    choose(select, moment.links.find((l) => `${l.from}>${l.to}` === select.dataset.link)?.fault ?? '');
  }
}

/** Links to the console of a member that runs, if there is one. */
function drawConsoleLink(host, isOwn) {
  const link = $('member-console');
  link.hidden = !host;
  if (!host) return;
  set(link, 'href', `${host.url}/console/`);
  write(link, isOwn ? 'Open its console' : `Open the console of ${host.name}`);
}

/** Shows a value, unless the user is choosing one. */
function choose(select, value) {
  if (document.activeElement !== select) select.value = value;
}
