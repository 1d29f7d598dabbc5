// The dialog of a sequence that is set aside: its attempts, the payload of its failing event, and what can be done.
'use strict';

const ATTEMPTS = [
  ['attempt', (a) => a.number, 'n'],
  ['failed at', (a) => new Date(a.failed_at).toLocaleString()],
  ['node', (a) => a.node],
  ['cause', (a) => a.cause, 'wide cause'],
];

/** The processor and the sequence that the dialog shows. */
let opened;

const CHANGES = ['letter-retry', 'letter-save', 'letter-skip'];

/** Disables the dialog's changes if its event is not the failing one of its sequence any more. */
function checkOpened(processor, letters) {
  if (!$('letter').open || opened.processor.name !== processor.name) return;
  const { letter } = opened;
  const now = letters.find((d) => d.sequence === letter.sequence && d.component?.number === letter.component?.number);
  if (now?.letters[0].position === letter.letters[0].position) return;
  CHANGES.forEach((id) => { $(id).disabled = true; });
  note('This event is not set aside any more, or the list has no room for its sequence.');
}

/** Gives each row of set-aside sequences a button that opens it. */
function addButtons(element, processor, letters) {
  checkOpened(processor, letters);
  [...element.tBodies[0].rows].forEach((tr, n) => {
    const cell = tr.lastElementChild;
    let button = cell.firstElementChild;
    if (!button) {
      cell.textContent = '';
      button = make('button', '', cell);
      text(button, 'open');
      button.addEventListener('click', () => openLetter(button.of));
    }
    button.of = { processor, letter: letters[n] };
    button.setAttribute('aria-label', `open the sequence ${letters[n].unnamed ?? letters[n].sequence}`);
  });
}

const note = (message) => text($('letter-note'), message);

/** Returns whether a value has a number that the browser may have changed: it keeps about 15 digits. */
const hasLongNumber = (value) => (typeof value === 'number' ? String(Math.abs(value)).replace(/\D/g, '').length > 15
  : value !== null && typeof value === 'object' && Object.values(value).some(hasLongNumber));

/** Returns a payload as text; `null` if it is not JSON, or cannot be shown exactly. */
const payloadOf = (data) => (data === undefined || hasLongNumber(data) ? null : JSON.stringify(data, null, 2));

async function openLetter(of) {
  opened = of;
  const { processor, letter } = of;
  const [first] = letter.letters;
  text($('letter-title'), `${letter.unnamed ?? `sequence '${letter.sequence}'`} of ${processor.name}: ${letter.state}`);
  text($('letter-cause'), letter.cause);
  const isRepeated = (nth, all) => nth > 0 && all[nth - 1].cause === all[nth].cause;
  table($('letter-attempts'), ATTEMPTS, (letter.attempts ?? []).map((attempt, nth, all) =>
    (isRepeated(nth, all) ? { ...attempt, cause: 'the same' } : attempt)));
  $('letter-attempts').parentElement.hidden = !letter.attempts;
  const [data, save] = [$('letter-data'), $('letter-save')];
  CHANGES.forEach((id) => { $(id).disabled = false; });
  [data.value, data.disabled, save.disabled] = ['', true, true];
  note('Reading the event.');
  $('letter').showModal();
  const query = new URLSearchParams({ from: first.position, to: first.position + 1, consistency: 'local' });
  if (processor.definition.context) query.set('context', processor.definition.context);
  const response = await fetch(`/events?${query}`).catch(() => null);
  const [line] = response?.ok ? (await response.text()).split('\n') : [];
  if (opened !== of) return;
  if (!line) return note('The event cannot be read now.');
  const event = JSON.parse(line);
  const payload = payloadOf(first.edited ? first.edited.data : event.data);
  const what = `Position ${number(first.position)}: ${event.type}, id ${event.id}, source ${event.source}.`;
  if (payload === null) return note(`${what} Its payload can be edited with evener dead-letter edit.`);
  [data.value, data.disabled, save.disabled] = [payload, false, false];
  note(first.edited ? `${what} This payload was edited; the event in the log is unchanged.` : what);
}

/** Sends a change of the open sequence; `fields` is JSON without its braces. */
async function change(verb, fields, done) {
  const { processor, letter } = opened;
  const of = { sequence: letter.sequence, reason: 'made on the page' };
  if (letter.component) of.component = letter.component.number;
  const body = `${JSON.stringify(of).slice(0, -1)}${fields}}`;
  const path = `/processors/${encodeURIComponent(processor.name)}/dead-letters/${verb}`;
  const headers = { 'content-type': 'application/json' };
  const response = await fetch(path, { method: 'POST', headers, body }).catch(() => null);
  const answer = await response?.json().catch(() => null);
  if (response?.ok) {
    // Otherwise a second click would skip the next event.
    if (verb === 'skip') CHANGES.forEach((id) => { $(id).disabled = true; });
    note(done);
  }
  else note(answer ? `${answer.message} (${answer.code}): ${answer.hint}` : `${location.host} does not answer.`);
}

/** Connects the buttons of the dialog; called once the script of the page is there. */
function connectDialog() {
  $('letter-retry').addEventListener('click', () => change('retry', '', 'It is retried now. Once it is handled, it is no longer listed.'));
  $('letter-save').addEventListener('click', () => {
    const { value } = $('letter-data');
    try {
      JSON.parse(value);
    } catch (error) {
      return note(`This is not JSON: ${error.message}`);
    }
    // The text itself: parsing and writing it again could change its numbers.
    return change('edit', `,"position":${opened.letter.letters[0].position},"data":${value}`, 'The payload is saved, and the event is retried now.');
  });
  $('letter-skip').addEventListener('click', () => {
    if (confirm('Skip this event? It is never handled.')) change('skip', '', 'It is skipped, and the next event is tried.');
  });
  $('letter-close').addEventListener('click', () => $('letter').close());
}
