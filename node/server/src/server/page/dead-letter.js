// One sequence that is set aside: its attempts, the payload of its failing event, and what can be done.

/** @import { Change } from './change.js' */
/** @import { Content } from './dom.js' */
/** @import { DeadLetter, Payload, Processor } from './types.js' */
import { KEEPS_NUMBERS, get, messageOf, parseExact, processorPath, readEvent, request } from './api.js';
import { changeButton } from './change.js';
import { h } from './dom.js';
import { payload } from './event.js';
import { dateTime, due, firstLine, joined, number, plural } from './format.js';
import { badge, card, field, heading, link, muted, notice, prose } from './parts.js';
import { href } from './route.js';
import { may } from './session.js';
import { paged, table } from './table.js';

const CATCHING_UP = 'The failure is over. The events that queued behind it are being handled.';
const ABOUT = {
  Retry: 'Retries now, with a new attempt count.',
  Skip: 'Skips the failing event, which is then never handled. The events behind it are tried now.',
  Drop: 'Drops every waiting event. They stay in the log, but this processor never handles them.',
  Edit: 'Changes the payload that this processor receives, and retries now. The event in the log stays as it is.',
};

/** @param {DeadLetter} it */
export const deadLetterName = (it) => joined(it.unnamed ?? it.sequence, it.component?.name);

/** @type {(name: string, it: DeadLetter) => string} */
export const deadLetterUrl = (name, it) =>
  href('letter', { name, sequence: it.sequence, component: it.component?.name });

/** @param {DeadLetter} it */
export const isCatchingUp = (it) => it.state !== 'dead' && !it.cause && it.letters[0].attempts === 0;

/** @param {DeadLetter} it */
export function deadLetterBadge(it) {
  if (isCatchingUp(it)) return badge('busy', 'catching up');
  return it.state === 'dead' ? badge('critical', 'dead') : badge('warning', 'retrying');
}

/** @param {DeadLetter} it */
const nextAttempt = (it) => joined(it.retry_at && due(it.retry_at), it.lent_to && `lent to ${it.lent_to}`);

/** @param {DeadLetter} it */
export const latestCause = (it) =>
  (isCatchingUp(it) ? muted(CATCHING_UP) : [h('div.clamp', {}, firstLine(it.cause)), muted(nextAttempt(it))]);

/** @param {DeadLetter} it */
export const selectorOf = (it) => ({ sequence: it.sequence, component: it.component?.number });

/** @type {(verb: keyof typeof ABOUT, name: string, subject: string, bodies: object[]) => Change} */
export const deadLetterChange = (verb, name, subject, bodies) => ({
  verb, subject, about: ABOUT[verb], destroys: verb === 'Skip' || verb === 'Drop', bodies: () => bodies,
  path: `${processorPath(name)}/dead-letters/${verb.toLowerCase()}`,
});

/** @type {(name: string, sequence: string, component?: string) => Promise<DeadLetter | undefined>} */
async function find(name, sequence, component) {
  /** @type {DeadLetter[]} */
  const all = parseExact(await request(`${processorPath(name)}/dead-letters?${new URLSearchParams({ sequence })}`));
  return all.find((it) => it.component?.name === component);
}

/** @type {import('./session.js').View} */
export async function deadLetterView({ caller, params: { name = '', sequence = '', component } }) {
  /** @type {[DeadLetter | undefined, Processor]} */
  const [deadLetter, { definition: { context } }] = await Promise.all([
    find(name, sequence, component), get(processorPath(name)),
  ]);
  const back = muted(['in the ', link(href('letters', { name }), `dead letters of ${name}`)]);
  if (!deadLetter) {
    return () => [heading(sequence || 'Sequence', back), notice('ok', 'This sequence is not set aside.')];
  }
  const [first] = deadLetter.letters;
  const received = first.edited ?? await readEvent(context, first.position);
  const [mayChange, mayAppend] = ['operate', 'append'].map((role) => may(caller, role, name));
  const trace = deadLetter.cause.trim().slice(firstLine(deadLetter.cause).length).replace(/^[\r\n]+/, '');
  return () => [
    heading(deadLetterName(deadLetter), [deadLetterBadge(deadLetter), back], mayChange && verbs(name, deadLetter)),
    isCatchingUp(deadLetter) ? notice('busy', CATCHING_UP)
      : notice('warning', h('p.verbatim', {}, firstLine(deadLetter.cause)), muted(nextAttempt(deadLetter))),
    trace && card('Stack trace', null, h('pre', {}, trace)),
    received && card('Payload that handlers receive',
      [first.edited && badge('idle', 'edited'), mayChange && mayAppend && edits(name, context, deadLetter, received)],
      payload(received)),
    deadLetter.attempts && card('Latest attempts', null, table(deadLetter.attempts.toReversed(), (it) => it.failed_at, [
      ['Attempt', (it) => it.number],
      ['Failed', (it) => dateTime(it.failed_at)],
      ['Node', (it) => it.node],
      ['Cause', (it) => firstLine(it.cause), 'text'],
    ])),
    card('Waiting events', muted(plural(deadLetter.count, 'event')),
      paged(deadLetter.letters, (rows) => table(rows, (it) => it.position, [
        ['Position', ({ position }) => link(href('event', { context, position }), number(position)), 'name'],
        ['Type', (it) => it.type],
        ['Attempts', (it) => it.attempts, 'number'],
      ]))),
  ];
}

/**
 * Returns a check that the failing event and its payload are still those on the page.
 * @type {(name: string, deadLetter: DeadLetter) => () => Promise<void>}
 */
const isAsShown = (name, { sequence, component, letters: [{ position, edited }] }) => async () => {
  const now = (await find(name, sequence, component?.name))?.letters[0];
  if (now?.position !== position) throw new Error(`event ${position} is no longer the failing one`);
  if (JSON.stringify(now.edited) !== JSON.stringify(edited)) {
    throw new Error(`event ${position} was edited meanwhile; close this dialog to see its payload`);
  }
};

/** @type {(name: string, deadLetter: DeadLetter) => Content} */
function verbs(name, deadLetter) {
  const [subject, selectors] = [deadLetterName(deadLetter), [selectorOf(deadLetter)]];
  const { position } = deadLetter.letters[0];
  const check = isAsShown(name, deadLetter);
  return [
    changeButton(deadLetterChange('Retry', name, subject, selectors)),
    changeButton({ ...deadLetterChange('Skip', name, `event ${position} of ${subject}`, selectors), check }),
    changeButton(deadLetterChange('Drop', name, subject, selectors)),
  ];
}

/** @type {(name: string, context: string | undefined, deadLetter: DeadLetter, received: Payload) => Content} */
function edits(name, context, deadLetter, { data, data_base64, data_erased }) {
  if (data_base64 || !KEEPS_NUMBERS) return muted(prose('Edit it with `evener dead-letter edit`'));
  const { position, edited } = deadLetter.letters[0];
  const selector = { ...selectorOf(deadLetter), position };
  const change = {
    ...deadLetterChange('Edit', name, `the payload of event ${position}`, [{ ...selector, original: true }]),
    check: isAsShown(name, deadLetter),
  };
  const editor = { name: 'json', rows: 10, spellcheck: 'false', value: JSON.stringify(data, null, 2) };
  return [
    changeButton({
      ...change,
      fields: () => field('Payload', h('textarea', editor)),
      isErased: async () => !data_erased && Boolean((await readEvent(context, position))?.data_erased),
      bodies({ json = '' }) {
        try {
          return [{ ...selector, data: parseExact(json) }];
        } catch (cause) {
          throw new Error(`the payload is not valid JSON: ${messageOf(cause)}`, { cause });
        }
      },
    }),
    edited && changeButton({ ...change, verb: 'Restore', about: 'Undoes the edit, and retries now.' }),
  ];
}
