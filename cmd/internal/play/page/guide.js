// A guide through the first five minutes: one step at a time.

import { $, write } from './dom.js';
import { act, leaderOf, votersOf } from './playground.js';
import { openReplay, replaysClosed } from './replay.js';

const running = (moment) => votersOf(moment).filter((m) => m.process === 'running').length;
const stopped = (moment) => moment.members.find((m) => m.process !== 'running');
const follower = (moment) => moment.members.find((m) => m.role === 'follower');
const majority = (moment) => Math.floor(votersOf(moment).length / 2) + 1;
const settled = (moment) => moment.members.every((m) => ['leader', 'follower', 'observer'].includes(m.role));
const startAll = (moment) => Promise.all(moment.members.filter((m) => m.process !== 'running').map((m) => act({ do: 'start', member: m.name })));

/** Each step has a text, a button with its action, and a function that tells when the step is done. */
const steps = [
  {
    text: () => 'One member is the leader: every write goes through it. What happens if it dies?',
    label: (moment) => `Kill ${moment.ledBy}`,
    act: (moment) => act({ do: 'kill', member: moment.ledBy }),
    done: (moment, began) => moment.elected?.term > began.term,
  },
  {
    text: () => 'That election was too fast to see. The playground has recorded the messages between the members.',
    label: () => 'Replay it slowly',
    act: openReplay,
    done: (moment, began) => replaysClosed() > began.replays,
  },
  {
    text: (moment) => `${leaderOf(moment)?.name ?? 'Another member'} leads now, and the clients write on. Bring the dead member back: it catches up.`,
    label: (moment) => `Start ${stopped(moment)?.name ?? 'it'}`,
    act: startAll,
    done: settled,
  },
  {
    text: () => 'A frozen machine looks like a dead one, but it may wake up. So the others wait for a second before they act.',
    label: (moment) => `Freeze ${moment.ledBy}`,
    act: (moment) => act({ do: 'freeze', member: moment.ledBy }),
    done: (moment, began) => leaderOf(moment) && leaderOf(moment).term > began.term,
  },
  {
    text: () => 'Now leave less than a majority. The cluster then refuses to write, because the missing members might decide otherwise.',
    label: (moment) => `Kill ${follower(moment)?.name ?? 'one more'}`,
    act: (moment) => act({ do: 'kill', member: follower(moment)?.name }),
    done: (moment) => running(moment) < majority(moment),
  },
  {
    text: () => 'Nothing that was acknowledged is lost. Start the members, and the clients go on.',
    label: () => 'Start all members',
    act: startAll,
    done: (moment) => moment.writes.since < 500 && settled(moment),
  },
  {
    text: () => 'Some machines never come back. With a spare machine, the cluster replaces a lost one by itself.',
    label: () => 'Add a spare machine',
    act: () => act({ do: 'spare' }),
    done: (moment) => moment.members.length >= 7 || moment.members.some((m) => m.role === 'observer'),
  },
  {
    text: (moment) => (stopped(moment) ? 'Do nothing, and watch. The spare machine must answer for ten seconds before the leader trusts it.' : 'Now destroy the leader’s machine with its disk. Nobody will repair it.'),
    label: (moment) => (stopped(moment) ? '' : `Destroy ${moment.ledBy}`),
    act: (moment) => act({ do: 'wipe', member: moment.ledBy }),
    done: (moment) => !moment.members.some((m) => m.seat && m.process === 'running'),
  },
  {
    text: () => 'That is Raft. Programs use such a cluster for locks. A lock alone does not protect your data: see below why.',
    label: () => 'Show me',
    act: () => {
      $('ledger').scrollIntoView({ behavior: 'smooth' });
      finished = true;
      return act({ do: 'work', tokens: true });
    },
    done: () => finished,
  },
];

let step = 0;
let began = null; // the term and the number of replays when the step began
let finished = false;
let present;

export function drawGuide(moment) {
  present = moment;
  if (moment.members.length < 3 || step >= steps.length) {
    $('guide').hidden = true;
    return;
  }
  if (!leaderOf(moment) && !began) return; // the first election
  began ??= { term: leaderOf(moment).term, replays: replaysClosed() };
  if (steps[step].done(moment, began)) return next();
  $('guide').hidden = false;
  write($('guide-count'), `${step + 1} of ${steps.length}`);
  write($('guide-text'), steps[step].text(moment));
  write($('guide-do'), steps[step].label(moment));
  $('guide-do').hidden = !steps[step].label(moment);
}

function next() {
  step++;
  began = null;
  drawGuide(present);
}

$('guide-do').addEventListener('click', () => steps[step].act(present));
$('guide-next').addEventListener('click', next);
