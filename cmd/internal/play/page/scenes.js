// Two scenes in which a paused process continues too late: workers with a lock, and machines with a reboot slot.

import { $, html, set, write, whenChanged, number } from './dom.js';
import { act } from './playground.js';

const workerStates = { waits: 'waits for the lock', works: 'has the lock', paused: 'paused' };
const verdicts = { booked: 'accepted', refused: 'refused', damage: 'accepted: damage' };

const drawWorkers = whenChanged((ledger) => {
  if (!ledger) return $('workers').replaceChildren();
  const lost = ledger.booked - ledger.total;
  $('workers').replaceChildren(
    html('ul', { class: 'boxes' }, ...ledger.workers.map((w) => html('li', { class: w.state }, html('b', {}, w.name), ` ${workerStates[w.state]}`))),
    html('p', { class: 'total' }, 'Total ', html('b', {}, number(ledger.total)), ` after ${number(ledger.booked)} bookings. `,
      lost ? html('strong', { class: 'bad' }, `${number(lost)} lost.`) : 'None is lost.'),
    html('table', {},
      html('thead', {}, html('tr', {}, ...['worker', 'token', 'writes', 'the ledger'].map((text) => html('th', { scope: 'col' }, text)))),
      html('tbody', {}, ...(ledger.entries ?? []).toReversed().map((e) =>
        html('tr', { class: e.verdict }, html('td', {}, e.worker), html('td', {}, number(e.token)), html('td', {}, number(e.total)), html('td', {}, verdicts[e.verdict]))))));
});

/** Shows the outcome of a pause below the buttons: on a small screen, the list of events is far away. */
function drawVerdict(element, event) {
  element.hidden = !event;
  set(element, 'class', `verdict ${event?.kind ?? ''}`);
  write(element, event?.text ?? '');
}

export function drawLedger(ledger) {
  drawVerdict($('ledger-verdict'), ledger?.verdict);
  $('work').textContent = ledger ? 'Stop the workers' : 'Start the workers';
  $('work').dataset.do = ledger ? 'rest' : 'work';
  $('pause-worker').disabled = !ledger || ledger.workers.some((w) => w.state === 'paused');
  if (ledger) $('tokens').checked = ledger.tokens;
  drawWorkers(ledger);
}

const machineStates = { up: 'up', wants: 'wants to reboot', slot: 'has the slot', down: 'reboots', paused: 'has the slot, frozen' };

const drawMachines = whenChanged((fleet) => {
  if (!fleet) return $('machines').replaceChildren();
  const serving = fleet.machines.filter((m) => m.state !== 'down').length;
  $('machines').replaceChildren(
    html('ul', { class: 'boxes' }, ...fleet.machines.map((m) => html('li', { class: m.state }, html('b', {}, m.name), ` ${machineStates[m.state]}`))),
    html('p', { class: 'total' }, html('b', {}, `${serving} of ${fleet.machines.length}`), ' machines are up. ',
      serving < fleet.needs ? html('strong', { class: 'bad' }, 'The service is down.')
        : fleet.outages ? html('strong', { class: 'bad' }, 'The service was down.') : 'The service runs.'));
});

/** Shows the setting of the latest reboots. Once they are over, the user may choose another one for the next. */
const drawFences = whenChanged(({ fences, running }) => {
  $('fences').checked = fences;
  $('fences').disabled = running;
});

export function drawFleet(fleet) {
  drawVerdict($('fleet-verdict'), fleet?.verdict);
  for (const id of ['reboot', 'pause-machine']) $(id).disabled = Boolean(fleet?.running);
  drawFences({ fences: fleet?.fences ?? true, running: fleet?.running ?? false });
  drawMachines(fleet);
}

$('work').addEventListener('click', (event) => act({ do: event.target.dataset.do, tokens: $('tokens').checked }));
$('tokens').addEventListener('change', () => act({ do: 'work', tokens: $('tokens').checked }));
$('pause-worker').addEventListener('click', () => act({ do: 'pause-worker' }));
for (const id of ['reboot', 'pause-machine']) $(id).addEventListener('click', () => act({ do: id, tokens: $('fences').checked }));
