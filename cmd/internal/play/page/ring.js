// The members in a ring, their links, and the messages on the links.

import { $, svg, set, write, whenChanged, number } from './dom.js';
import { act, newestOf, roleText } from './playground.js';

const size = { width: 760, height: 420 }; // of the picture; drawRing sets its width
const narrow = matchMedia('(max-width: 600px)');
const box = { width: 164, height: 92 }; // of a member
const margin = 4;
const cells = 14; // boxes of a log
const perCell = 10; // entries in each
const tolerance = 8; // difference between entries of members that were asked at different times
const calm = matchMedia('(prefers-reduced-motion: reduce)');

const layers = { links: svg('g'), dots: svg('g'), nodes: svg('g'), letters: svg('g') };
$('ring').append(...Object.values(layers));
const nodes = new Map();
const links = new Map();
let lastSent = -1; // number of the moment whose messages were drawn

export function drawRing(moment, selected, select, live) {
  size.width = narrow.matches && moment.members.length <= 5 ? 580 : 760; // a narrower picture has larger text
  set($('ring'), 'viewBox', `0 0 ${size.width} ${size.height}`);
  layers.links.classList.toggle('recorded', !live);
  const places = new Map(moment.members.map((m, i) => [m.name, placeOf(i, moment.members.length)]));
  keep(nodes, moment.members, (m) => m.name, (m) => makeNode(m.name, select));
  for (const m of moment.members) drawNode(nodes.get(m.name), m, moment, places.get(m.name), m.name === selected);
  keep(links, moment.links, keyOf, makeLink);
  for (const l of moment.links) drawLink(links.get(keyOf(l)), l, places);
  if (live && moment.number > lastSent && !calm.matches) for (const l of moment.links) sendDot(l, places);
  lastSent = moment.number;
  drawLetters(moment.letters ?? [], places);
}

/** Adds and removes elements. The other elements stay, so that they keep the focus. */
function keep(elements, items, key, make) {
  const wanted = new Set(items.map(key));
  for (const [k, element] of elements) if (!wanted.has(k)) (element.remove(), elements.delete(k));
  for (const item of items) if (!elements.has(key(item))) elements.set(key(item), make(item));
}

/** Returns the position of a member. The first one is at the top, and the ring fills the picture. */
function placeOf(i, n) {
  const angle = (i / n) * 2 * Math.PI;
  const lowest = -Math.cos((Math.floor(n / 2) / n) * 2 * Math.PI);
  const high = (size.height - box.height - 2 * margin) / (1 + lowest);
  const wide = (size.width - box.width) / 2 - margin - 20;
  if (n === 1) return { x: size.width / 2, y: size.height / 2 };
  return { x: size.width / 2 + wide * Math.sin(angle), y: margin + box.height / 2 + high * (1 - Math.cos(angle)) };
}

function makeNode(name, select) {
  const left = 14 - box.width / 2;
  const right = -left;
  const node = svg('g', { tabindex: 0, role: 'button', onclick: () => select(name), onkeydown: (event) => {
    if (event.key !== 'Enter' && event.key !== ' ') return;
    event.preventDefault();
    select(name);
  } },
    svg('rect', { class: 'card', x: -box.width / 2, y: -box.height / 2, width: box.width, height: box.height, rx: 12 }),
    svg('text', { class: 'name', x: left, y: -18 }, name),
    svg('text', { class: 'role', x: right, y: -18 }),
    svg('text', { class: 'term', x: left, y: 5 }),
    svg('text', { class: 'index', x: right, y: 5 }),
    svg('rect', { class: 'plate', x: left - 3, y: 14, width: right - left + 5, height: 19, rx: 5 }),
    ...Array.from({ length: cells }, (_, i) => svg('rect', { class: 'cell', x: left + i * ((right - left) / cells), y: 17, width: 7.6, height: 13, rx: 2 })));
  layers.nodes.append(node);
  return node;
}

function drawNode(node, m, moment, place, selected) {
  const newest = newestOf(moment);
  const lag = newest - m.index;
  const text = roleText(m);
  set(node, 'class', `node ${m.role} ${m.process} ${m.seat ?? ''}`);
  set(node, 'transform', `translate(${place.x.toFixed(1)} ${place.y.toFixed(1)})`);
  set(node, 'aria-pressed', String(selected));
  write(node.querySelector('.role'), text);
  write(node.querySelector('.term'), `term ${m.term}`);
  write(node.querySelector('.index'), lag > tolerance ? `${number(lag)} behind` : `${number(m.index)} entries`);
  const last = Math.floor(newest / perCell);
  node.querySelectorAll('.cell').forEach((cell, i) => {
    const entry = (last - cells + 1 + i) * perCell;
    const has = entry >= 0 && m.process !== 'wiped' && m.index + tolerance >= entry;
    set(cell, 'class', has ? `cell t${termOf(entry, moment.terms) % 6}` : 'cell');
  });
}

const termOf = (entry, terms) => terms.findLast(([, first]) => first <= entry)?.[0] ?? 0;

const keyOf = (l) => `${l.from}>${l.to}`;

function makeLink(l) {
  const link = svg('g', {}, svg('title'), svg('path', { class: 'line' }), svg('path', { class: 'target' }));
  link.addEventListener('click', () => act({ do: 'link', member: l.from, to: l.to, fault: link.classList.contains('cut') ? '' : 'cut' }));
  layers.links.append(link);
  return link;
}

/** Returns the ends of a link. The two directions between two members are side by side. */
function ends(l, places) {
  const [a, b] = [places.get(l.from), places.get(l.to)];
  const length = Math.hypot(b.x - a.x, b.y - a.y);
  const [dx, dy] = [(-(b.y - a.y) / length) * 6, ((b.x - a.x) / length) * 6];
  return [a.x + dx, a.y + dy, b.x + dx, b.y + dy].map((n) => Number(n.toFixed(1)));
}

function drawLink(link, l, places) {
  const [x1, y1, x2, y2] = ends(l, places);
  set(link, 'class', `link ${l.bytes ? 'busy' : ''} ${l.fault ?? ''}`);
  write(link.firstChild, `${l.from} to ${l.to}${l.fault ? `: ${l.fault}` : ''}. Click to ${l.fault === 'cut' ? 'repair' : 'cut'} it.`);
  for (const path of link.querySelectorAll('path')) set(path, 'd', `M${x1} ${y1}L${x2} ${y2}`);
}

/** Shows messages as a dot. More bytes make it larger. */
function sendDot(l, places) {
  if (!l.bytes) return;
  const [x1, y1, x2, y2] = ends(l, places);
  const dot = svg('circle', { r: Math.min(2 + Math.log10(l.bytes) / 1.6, 6) });
  layers.dots.append(dot);
  dot.animate([{ transform: `translate(${x1}px,${y1}px)` }, { transform: `translate(${x2}px,${y2}px)` }],
    { duration: l.fault === 'slow' ? 900 : 450 }).finished.finally(() => dot.remove());
}

/** Moves the messages of a replay from their senders to the edges of their receivers, where they stay. */
const drawLetters = whenChanged((letters, places) => {
  layers.letters.replaceChildren(...letters.map((l) => {
    const [x1, y1, x2, y2] = ends(l, places);
    const width = 28 + 11 * l.label.length;
    const inside = Math.min((box.width + width) / 2 / Math.abs(x2 - x1), (box.height / 2 + 20) / Math.abs(y2 - y1), 0.5);
    const at = (part) => ({ transform: `translate(${x1 + (x2 - x1) * part}px,${y1 + (y2 - y1) * part}px)` });
    // Answers to one receiver would cover each other, so they stop earlier.
    const end = letters.some((other) => other !== l && other.to === l.to) ? 0.5 : 1 - inside;
    const letter = svg('g', { class: `letter ${l.kind}` }, svg('rect', { x: -width / 2, y: -17, width, height: 34, rx: 17 }), svg('text', { y: 7 }, l.label));
    letter.animate([at(Math.min(inside, 0.2)), at(end)], { duration: calm.matches ? 0 : 1400, easing: 'ease-in-out', fill: 'forwards' });
    return letter;
  }));
});
