// The page receives moments from the playground. It draws the newest one, or an older one that the user has selected.

import { $, set, write } from './dom.js';
import { drawRing } from './ring.js';
import { drawWrites } from './writes.js';
import { drawMember } from './member.js';
import { drawLedger, drawFleet } from './scenes.js';
import { drawGuide } from './guide.js';
import { drawEvents, drawMarks } from './story.js';
import { drawReplay, onReplay } from './replay.js';
import { act, leaderOf, termsAfter, votersOf } from './playground.js';

const mostMoments = 1500; // as in the server
const doubleClickTime = 500; // milliseconds
const moments = [];
let lastClick = null; // on a button that acts: { button, at }
let selected = null; // an older moment, or null for the newest
let member = null; // name of the member whose details are shown
let waiting = false; // whether a redraw is scheduled

function select(name) {
  member = name;
  draw();
}

function draw() {
  waiting = false;
  const now = moments.at(-1);
  if (!now) return;
  const moment = selected ?? now;
  const at = moments.indexOf(moment);
  const past = moments.slice(0, at + 1);
  const leader = leaderOf(moment);
  member = moment.members.some((m) => m.name === member) ? member : (leader ?? moment.members[0]).name;

  const replayed = drawReplay(moment, moments);
  document.body.classList.toggle('past', selected !== null);
  for (const part of document.querySelectorAll('.live')) part.inert = Boolean(selected ?? replayed);
  write($('state'), stateOf(moment, leader));
  set($('state'), 'class', moodOf(moment, leader));
  write($('endpoints'), `export COORDCTL_ENDPOINTS=${moment.members.map((m) => m.url.replace('http://', '')).join(',')}\ncoordctl get --prefix play/`);

  drawCluster(moment, replayed);
  drawRing(replayed ?? moment, member, select, !selected && !replayed);
  drawWrites(moment, past);
  drawMember(moment, member);
  drawLedger(moment.ledger);
  drawFleet(moment.fleet);
  if (!selected) drawGuide(moment);
  drawEvents(past);
  drawTime(at, now, moment);
}

/** Draws the text and the buttons around the ring. */
function drawCluster(moment, replayed) {
  const { members, plan } = moment;
  const single = members.length === 1;
  $('single').hidden = !single;
  $('several').hidden = $('heal').hidden = single;
  $('kill-leader').disabled = $('destroy-leader').disabled = !leaderOf(moment);
  $('start-all').disabled = members.every((m) => m.process === 'running');
  write($('start-all'), single ? 'Start the member' : 'Start all members');
  $('heal').disabled = moment.links.every((l) => !l.fault);
  $('add').disabled = $('spare').disabled = members.length >= 7;
  $('add').hidden = Boolean(plan);
  $('destroy-leader').hidden = !plan || votersOf(moment).length < 3;
  $('plan').hidden = !plan || Boolean(replayed);
  if (plan) write($('plan'), `The cluster keeps ${plan.voters} voters, and replaces one that is silent for ${plan.wait} s. ${nextStep(plan)}`);
}

function nextStep({ step, reason }) {
  if (!reason) return 'No leader has a plan yet.';
  return step ? `The leader’s next step is to ${step}: ${reason}.` : `The leader changes nothing now: ${reason}.`;
}

/** The number of voters that are dead, frozen or cut off. */
const missingVoters = (moment) => votersOf(moment).filter((m) => m.role !== 'leader' && m.role !== 'follower').length;

function moodOf(moment, leader) {
  if (!leader || moment.writes.since >= 1000) return 'bad';
  return missingVoters(moment) > 0 ? 'warn' : 'good';
}

function stateOf(moment, leader) {
  const voters = votersOf(moment).length;
  if (moment.writes.total[0] === 0) return voters === 1 ? 'The member starts.' : 'The members start.';
  if (moment.writes.since >= 1000) return `No write has succeeded for ${Math.round(moment.writes.since / 1000)} s.`;
  if (!leader) return 'There is no leader.';
  const missing = missingVoters(moment);
  if (missing > 0) return `${leader.name} leads, and ${missing} of ${voters} members ${missing === 1 ? 'is' : 'are'} missing. Writes succeed.`;
  return `${leader.name} ${voters === 1 ? 'is the only member' : `leads ${voters} members`}. Writes succeed.`;
}

function drawTime(at, now, moment) {
  const time = $('time');
  time.max = moments.length - 1;
  if (document.activeElement !== time || selected === null) time.value = at;
  const ago = Math.round((now.at - moment.at) / 1000);
  const text = selected ? `${Math.floor(ago / 60)}:${String(ago % 60).padStart(2, '0')} ago` : 'now';
  write($('when'), text);
  set(time, 'aria-valuetext', text);
  $('now').disabled = selected === null;
  drawMarks(moments);
}

/** Schedules one redraw for all moments that arrive before the next frame. */
function drawSoon() {
  if (!waiting) requestAnimationFrame(draw);
  waiting = true;
}

function listen() {
  let stream;
  const open = () => {
    stream = new EventSource(`moments?after=${moments.at(-1)?.number ?? ''}`);
    stream.onopen = () => document.body.classList.remove('lost');
    stream.onerror = () => {
      document.body.classList.add('lost');
      write($('state'), 'The playground has ended, or does not answer.');
    };
    stream.onmessage = (message) => {
      const moment = JSON.parse(message.data);
      moment.number = Number(message.lastEventId);
      if (moments.length && moment.number <= moments.at(-1).number) moments.length = 0; // the server sends the history again
      moment.terms = termsAfter(moments.at(-1), moment);
      moment.ledBy = leaderOf(moment)?.name ?? moments.at(-1)?.ledBy;
      moment.elected = moment.election ?? moments.at(-1)?.elected;
      moments.push(moment);
      if (moments.length > mostMoments) moments.shift();
      if (selected && !moments.includes(selected)) selected = moments[0];
      drawSoon();
    };
  };
  // A hidden page needs no moments.
  document.addEventListener('visibilitychange', () => (document.hidden ? stream.close() : open()));
  open();
}

function goTo(index) {
  selected = index >= moments.length - 1 ? null : moments[index];
  draw();
}

/**
 * Lets a double click act once. An election is faster than a hand, so the second click would kill the next leader, or do the
 * next step of the guide.
 */
function ignoreSecondClick(event) {
  const button = event.target.closest('.live button:not(#guide-next)');
  if (!button) return;

  const isRepeated = button === lastClick?.button && event.timeStamp - lastClick.at < doubleClickTime;
  if (isRepeated || event.detail > 1) event.stopPropagation();
  else lastClick = { button, at: event.timeStamp };
}

document.addEventListener('click', ignoreSecondClick, { capture: true });
$('time').addEventListener('input', (event) => goTo(Number(event.target.value)));
$('now').addEventListener('click', () => goTo(Infinity));
$('kill-leader').addEventListener('click', () => act({ do: 'kill', member: moments.at(-1).ledBy }));
$('start-all').addEventListener('click', () => {
  for (const m of moments.at(-1).members) if (m.process !== 'running') act({ do: 'start', member: m.name });
});
$('heal').addEventListener('click', () => act({ do: 'heal' }));
$('add').addEventListener('click', () => act({ do: 'add' }));
$('spare').addEventListener('click', () => act({ do: 'spare' }));
$('destroy-leader').addEventListener('click', () => act({ do: 'wipe', member: moments.at(-1).ledBy }));
onReplay(draw);
listen();
