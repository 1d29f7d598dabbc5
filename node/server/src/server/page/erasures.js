// Erasures with their progress, retention periods, and the changes that begin them.

/** @import { Change } from './change.js' */
/** @import { Caller, Erasure, Retention } from './types.js' */
import { get } from './api.js';
import { changeButton } from './change.js';
import { h } from './dom.js';
import { dateTime, joined, number, plural } from './format.js';
import { badge, card, empty, field, heading, muted, select } from './parts.js';
import { paged, table } from './table.js';

const TARGETS = ['stream', 'tag', 'position', 'before', 'before snapshot', 'superseded snapshots', 'whole context'];

/** @type {Omit<Change, 'subject'>} */
const ERASE = {
  verb: 'Erase',
  about: 'Removes payloads and extensions permanently, and hides tags and keys. '
    + 'Ids, types, streams and the reason stay.',
  path: '/erasures',
  destroys: true,
  outcome(answer) {
    const { stage, target, events, spared, context_kept: isKept, losses = [] } = /** @type {Erasure} */ (answer);
    const what = target === 'superseded-snapshots' ? 'superseded snapshots' : plural(events, 'event');
    const deletion = target === 'context' && !isKept ? ' with their context' : '';
    return joined(`${stage === 'dry-run' ? 'would erase' : 'erased'} ${what}${deletion}`, ...losses,
      spared && `spared ${plural(spared, 'later event')}`, isKept && 'the context is not deleted');
  },
};

/** @type {(context: string | undefined, position: number) => import('./dom.js').Content} */
export const eraseButton = (context, position) =>
  changeButton({ ...ERASE, subject: `event ${position}`, bodies: () => [{ context, position }] });

/** @param {Caller} caller */
const contextField = (caller) =>
  field('Context', select({ name: 'context', value: 'default' }, Object.keys(caller.contexts)));

/** @type {(label: string, name: string, props?: object) => import('./dom.js').Content} */
const input = (label, name, props) => field(label, h('input', { name, required: true, ...props }));

/** @type {(caller: Caller) => Change} */
const erase = (caller) => ({
  ...ERASE,
  subject: 'events',
  fields: ({ target = 'stream' }) => [
    contextField(caller),
    field('Select by', select({ name: 'target' }, TARGETS)),
    ['stream', 'before snapshot'].includes(target) && input('Stream', 'stream'),
    target === 'before snapshot' && input('Snapshot to keep', 'snapshot'),
    target === 'tag' && input('Tag', 'tag'),
    target === 'position' && input('Position', 'position', { type: 'number', min: 0 }),
    target === 'before' && input('Local time', 'before', { type: 'datetime-local', step: 1 }),
  ],
  bodies({ context, target = '', stream, snapshot = '', tag, position, before = '' }) {
    const selectors = {
      stream: { stream }, tag: { tag }, position: { position: Number(position) }, before: { before: new Date(before) },
      'before snapshot': { stream, keep_snapshot: snapshot },
      'superseded snapshots': { superseded_snapshots: true }, 'whole context': { delete_context: true },
    };
    return [{ context, ...Reflect.get(selectors, target) }];
  },
});

/** @type {(caller: Caller) => Change} */
const retain = (caller) => ({
  verb: 'Set',
  subject: 'a retention period',
  about: 'Erases each event of the context after this period, once all processors have handled it.',
  path: ({ context = '' }) => `/contexts/${encodeURIComponent(context)}/retention`,
  destroys: true,
  fields: () => [contextField(caller), input('Period', 'period', { placeholder: '12h, 90d or forever' })],
  bodies: ({ period }) => [{ period }],
  outcome(answer) {
    const { expired, expired_snapshots: snapshots } = /** @type {Retention} */ (answer);
    return `expired now: ${plural(expired, 'event')} and ${plural(snapshots, 'snapshot')}`;
  },
});

/** @param {Erasure[]} rows */
const erasureTable = (rows) => table(rows, (it) => it.operation, [
  ['Target', (it) => `${it.target} ${it.value ?? ''}`, 'name long'],
  ['Context', (it) => it.context],
  ['Events', (it) => number(it.events), 'number'],
  ['Stage', (it) => badge(it.stage === 'complete' ? 'ok' : 'busy', it.stage)],
  ['Waits for', (it) => joined(it.chunks_left && plural(it.chunks_left, 'chunk'), ...it.waits_for)],
  ['Time', (it) => dateTime(it.recorded)],
  ['Reason', (it) => [it.reason, muted(it.principal && ` · ${it.principal}`)], 'text'],
]);

/** @param {Retention[]} rows */
const retentionTable = (rows) => table(rows, (it) => it.context, [
  ['Context', (it) => it.context, 'name'],
  ['Period', (it) => joined(it.period, it.drop_stubs ? `stubs dropped before ${number(it.first)}` : null)],
  ['Erased before position', (it) => number(it.erased_before), 'number'],
  ['Expired, not yet erased', (it) => number(it.expired), 'number'],
  ['Waits for', (it) => joined(it.hold && `an operator (${it.hold})`, ...it.waits_for), 'text'],
]);

/** @type {import('./session.js').View} */
export async function erasuresView({ caller }) {
  /** @type {{erasures: Erasure[], retention: Retention[]}} */
  const { erasures, retention } = await get('/erasures');
  return () => [
    heading('Erasures', null, [changeButton(retain(caller), 'Set retention'), changeButton(erase(caller))]),
    card('Recent erasures', null,
      erasures.length ? paged(erasures.toReversed(), erasureTable) : empty('Nothing has been erased.')),
    card('Retention', null, retention.length ? retentionTable(retention) : empty('All events are kept forever.')),
  ];
}
