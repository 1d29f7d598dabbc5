// Finds an event by its id and follows its tree, with names that look like markup or parts of a URL.

import assert from 'node:assert/strict';
import {
  SCREEN, append, card, checkLayout, control, create, evener, hasRows, open, page, row, scenario, search, sees,
} from './browser.mjs';

const ID = '<img src=x> &/?#%2C+ü';
const BILLED = `<b>billed${'w'.repeat(200)}`;
const tree = card('Causes and effects');

/** @param {string} type */
const item = (type) => tree.getByRole('listitem').filter({ has: page.getByRole('link', { name: type, exact: true }) });

/** @param {string[]} texts */
const line = (...texts) =>
  texts.reduce((lines, hasText) => lines.filter({ hasText }), tree.locator('.statuses p')).waitFor();

/** @param {string} type */
const selects = (type) => control(type, tree.locator('[aria-current]')).waitFor();

/** @type {(flags: string, answer: object) => string} */
const answering = (flags, answer) => evener(`processor create ${flags} --segments 1 --exec`,
  `while read -r line; do printf '%s,%s\\n' "\${line%%,*}" '${JSON.stringify(answer).slice(1)}'; done`);

async function find() {
  await open('events');
  await control('Find by id').click();
  await search({ Id: 'none' });
  await sees('No event of this context matches');
  // On a long log, the first answer only says where to continue.
  await page.route('**/find?*', (route) => route.fulfill({ json: { positions: [], before: 1 } }), { times: 1 });
  await Promise.all([page.waitForRequest(/before=1/), search({ Id: ID })]);
  await hasRows(1);
  await page.reload();
  await hasRows(2);
  await checkLayout();
  await search({ Source: '/shop' });
  await hasRows(1);
  await control('0', row('placed')).click();
}

async function follow() {
  await selects('placed');
  await line('handled', 'billing');
  await line('set aside', 'mails', '<b>no mailbox');
  await line('skipped', 'audit');
  await line('fired', 'timer <b>now');
  await line('dropped', 'timer never', 'expected revision');
  await line('pending', 'timer later', 'set by billing');
  evener('timer cancel later');
  await line('cancelled', 'timer later');
  await sees('fired by timer <b>now', item('reminded'));
  await sees(/of shared.*emitted by publish/, item('published'));
  assert.equal(await item('published').getAttribute('aria-level'), '3');
  await checkLayout();
  await checkLayout(SCREEN);

  await control('published', tree).click();
  await selects('published');
  assert.deepEqual(await tree.locator('strong').allInnerTexts(), ['placed', BILLED, 'published']);
  await control('mails', tree).click();
  await sees('no mailbox', card('Latest attempts'));
}

async function showGaps() {
  await open('event?position=1');
  await sees('An earlier cause is not shown', tree);
  evener('erase --stream other --reason test --yes');
  await sees(/^erased$/, tree);

  const { events: [event] } = await (await page.request.get(`${process.env.EVENER_SERVER}/events/1/tree`)).json();
  const events = Array.from({ length: 40 }, (_, depth) => ({ ...event, position: depth, depth }));
  await page.route('**/tree', (route) => route.fulfill({ json: { events, truncated: true } }));
  await sees('too large to show in full', tree);
  await sees('caused by event 38', tree);
  await checkLayout();
  await page.route('**/tree', (route) => route.abort());
  await sees('The tree is not shown', tree);
  await card('Attributes').waitFor();
}

async function findSharedId() {
  // The node tries the sources of the latest events first, which are only the third one.
  const event = (source, id) => ({ id, source, type: 'shared' });
  await append(['/a', '/b', '/c'].map((source) => event(source, 'shared')));
  await append(Array.from({ length: 50 }, (_, n) => event('/c', `${n}`)));
  await open('find?id=shared');
  await hasRows(3);
  // On a long log, the search for other sources pauses.
  await page.route('**/find?*before=*', (route) => route.fulfill({ json: { positions: [], before: 1_000 } }));
  await control('Refresh').click();
  await sees('Other sources may have this id before position 1,000');
  await hasRows(1);
  await page.unroute('**/find?*before=*');
  await control('Search further').click();
  await hasRows(3);
}

await scenario(async () => {
  await append([
    { id: ID, source: '/shop', type: 'placed', subject: ID, data: { error: '<b>no mailbox' } },
    { id: ID, source: '/other', type: 'imported', subject: 'other', causationid: '<b>unknown' },
  ]);
  evener('context create shared');
  const timers = [
    { key: '<b>now', in_ms: 0, event: { type: 'reminded' } },
    { key: 'later', in_ms: 3_600_000, event: { type: 'expired' } },
    { key: 'never', in_ms: 0, event: { type: 'lost' }, expect: [{ stream: 'none', revision: 3 }] },
  ];
  answering('billing --type placed', { verdict: 'handled', emit: [{ type: BILLED }], timers });
  answering(`publish --type ${BILLED} --emit-to shared`, { ok: true, emit: [{ type: 'published' }] });
  answering('audit --type placed', { verdict: 'skip', error: 'a test order' });
  create('mails', '--type placed --segments 1');
  await find();
  await follow();
  await showGaps();
  await findSharedId();
});
