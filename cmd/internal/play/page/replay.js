// Replays an election slowly. Every message on the screen was recorded on its way between two members.

import { $, write } from './dom.js';
import { votersOf } from './playground.js';

const stepTime = 3500; // milliseconds

const list = new Intl.ListFormat('en');
const verb = (names, one, several) => `${list.format(names)} ${names.length === 1 ? one : several}`;
const unique = (items) => [...new Set(items)].sort();

const fromLeader = (m) => m.type === 'MsgApp' || m.type === 'MsgHeartbeat';

/** Whether the sender of a request is already a step further: each link has its own delay. */
const isLate = (m, sender) => sender.term >= m.term && (m.type === 'MsgPreVote' || (m.type === 'MsgVote' && sender.role === 'leader'));

/** What a message means: its label and colour, the role that it proves for its sender, and a text for a step of such messages. */
function meaningOf(m, election) {
  if (fromLeader(m) && m.term < election.term) {
    return { label: m.type === 'MsgApp' ? 'entries' : 'heartbeat', role: 'leader', text: (s) => `${verb(s.to, 'hears', 'hear')} from ${s.from[0]}, the leader of term ${m.term}, for the last time.` };
  }
  if (fromLeader(m)) return { label: 'I lead', role: 'leader', text: (s) => `${s.from[0]} has a majority, so it leads term ${m.term}. It tells ${list.format(s.to)} at once.` };
  if (m.reject && m.type.includes('Vote')) {
    return { label: 'no', kind: 'no', text: (s) => `${verb(s.from, 'says', 'say')} no. A member has one vote in each term, and gives it only to a candidate whose log is as new as its own.` };
  }
  return {
    MsgTimeoutNow: { label: 'take over', role: 'leader', text: (s) => `${s.from[0]} hands over: it tells ${s.to[0]} to start an election at once.` },
    MsgPreVote: { label: 'would you?', kind: 'asks', role: 'candidate', text: (s) => `${s.from[0]} hears no leader. It asks ${list.format(s.to)}: would you vote for me in term ${m.term}? This trial changes nothing, so a member that is only cut off disturbs nobody.` },
    MsgPreVoteResp: { label: 'I would', kind: 'yes', text: (s) => `${verb(s.from, 'hears', 'hear')} no leader either, and would vote for ${s.to[0]}. ${s.count}` },
    MsgVote: { label: 'vote for me', kind: 'asks', role: 'candidate', text: (s) => `${s.from[0]} begins term ${m.term}, votes for itself, and asks ${list.format(s.to)} to do the same.` },
    MsgVoteResp: { label: 'yes', kind: 'yes', role: 'follower', text: (s) => `${verb(s.from, 'writes the vote to its disk, and votes', 'write their votes to their disks, and vote')} for ${s.to[0]}. ${s.count}` },
  }[m.type] ?? { label: 'I follow', kind: 'yes', role: 'follower', text: (s) => `${verb(s.from, 'follows', 'follow')} ${s.to[0]}. Once a majority has the leader’s log, writes go on.` };
}

/** Makes one step of neighbouring messages that say the same to several members, or from several. */
function stepsOf(election) {
  const steps = [];
  for (const m of election.messages) {
    const step = steps.at(-1) ?? [];
    const shared = m.type.endsWith('Resp') ? 'to' : 'from';
    const same = (other) => other.type === m.type && other.term === m.term && other.reject === m.reject && other[shared] === m[shared];
    if (step.length && same(step[0])) step.push(m);
    else steps.push([m]);
  }
  return steps;
}

/** Returns the recorded moment of a step, with the roles and terms that the messages until then prove. */
function sceneOf({ election, steps, step, moments }) {
  const messages = steps[step];
  const until = steps.slice(0, step + 1).flat();
  const later = steps.slice(step).flat();
  const moment = moments.find((m) => m.at >= messages[0].at) ?? moments.at(-1);
  const members = moment.members.map((member) => {
    // Moments are too rare for an election: the next one may show its end.
    const before = moments[0].members.find((m) => m.name === member.name) ?? member;
    const shown = { ...member, term: before.term, index: before.index };
    if (later.some((m) => m.from === member.name)) shown.process = 'running';
    if (shown.process !== 'running') return { ...shown, role: shown.process === 'frozen' ? 'silent' : 'down' };
    shown.role = { spare: 'observer', learner: 'learner' }[member.seat] ?? (before.role === 'leader' ? 'leader' : 'follower');
    for (const m of until.filter((m) => m.from === member.name && !member.seat)) {
      if (isLate(m, shown)) continue;
      shown.role = meaningOf(m, election).role ?? shown.role;
      if (!m.type.startsWith('MsgPreVote')) shown.term = m.term; // a trial names a term that has not begun
    }
    return shown;
  });
  const letters = messages.map((m) => ({ ...meaningOf(m, election), from: m.from, to: m.to, at: m.at }));
  const known = (l) => [l.from, l.to].every((name) => members.some((m) => m.name === name));
  return { ...moment, members, links: moment.links.map((l) => ({ ...l, bytes: 0 })), letters: letters.filter(known) };
}

/** Explains a step. */
function textOf({ election, steps, step }, scene) {
  const [first] = steps[step];
  const to = unique(steps[step].map((m) => m.to));
  const sender = scene.members.find((m) => m.name === first.from);
  if (sender && isLate(first, sender)) return `An earlier request of ${first.from} reaches ${list.format(to)} only now.`;
  const agrees = (m) => m.type === first.type && m.term === first.term && m.to === first.to && !m.reject;
  const votes = 1 + unique(steps.slice(0, step + 1).flat().filter(agrees).map((m) => m.from)).length;
  const voters = votersOf(scene).length;
  return meaningOf(first, election).text({
    from: unique(steps[step].map((m) => m.from)),
    to,
    count: `With its own, ${first.to} has ${votes} of ${voters} votes${votes > voters / 2 ? ': a majority' : ''}.`,
  });
}

let replay = null; // the election on the screen, with its steps and the moments around it
let offered; // the same for the last election
let timer = null; // of the next step; null during a pause
let closed = 0;
let redraw;

/** Sets the function that draws the page again. */
export const onReplay = (draw) => (redraw = draw);

/** How many replays the user has closed. */
export const replaysClosed = () => closed;

/** Offers the last election before a moment. During a replay, it returns the moment that the ring must show. */
export function drawReplay(moment, moments) {
  const election = moment.elected;
  if (election !== offered?.election) {
    const first = election && Math.max(moments.findLastIndex((m) => m.at < election.messages[0].at), 0);
    const last = moments.findIndex((m) => m.election === election);
    offered = election && last >= 0 ? { election, steps: stepsOf(election), moments: moments.slice(first, last + 1) } : undefined;
  }
  $('replay-open').hidden = !offered || replay !== null;
  if (offered) write($('replay-open'), `Replay the election of ${election.leader}`);
  $('replay').hidden = !replay;
  if (!replay) return null;

  const { steps, step } = replay;
  const [first] = steps[step];
  const scene = sceneOf(replay);
  write($('replay-title'), `Election for term ${replay.election.term}, step ${step + 1} of ${steps.length}`);
  write($('replay-facts'), `after ${(first.at - steps[0][0].at).toFixed(1)} ms of real time · ${first.type}`);
  write($('replay-text'), textOf(replay, scene));
  write($('replay-play'), timer ? 'Pause' : step === steps.length - 1 ? 'Again' : 'Play');
  $('replay-back').disabled = step === 0;
  $('replay-next').disabled = step === steps.length - 1;
  return scene;
}

/** Shows a step. With plays, the next ones follow by themselves. */
function show(step, plays) {
  clearTimeout(timer);
  replay.step = step;
  timer = plays && step < replay.steps.length - 1 ? setTimeout(() => show(step + 1, true), stepTime) : null;
  redraw();
}

export function openReplay() {
  if (!offered) return;
  replay = { ...offered };
  show(0, true);
  $('replay-play').focus({ preventScroll: true });
  $('ring').scrollIntoView({ block: 'nearest' });
}

$('replay-open').addEventListener('click', openReplay);
$('replay-back').addEventListener('click', () => show(replay.step - 1, false));
$('replay-next').addEventListener('click', () => show(replay.step + 1, false));
$('replay-play').addEventListener('click', () => (timer ? show(replay.step, false) : show((replay.step + 1) % replay.steps.length, true)));
$('replay-close').addEventListener('click', () => {
  clearTimeout(timer);
  [replay, timer] = [null, null];
  closed++;
  redraw();
  $('replay-open').focus();
});
