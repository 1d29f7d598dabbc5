// Imported events in a stream with a long name: their producer's time, their dead letters, and the lists of names.

import assert from 'node:assert/strict';
import { isDeepStrictEqual } from 'node:util';
import {
  SCREEN, append, card, checkLayout, control, create, evener, hasRows, json, open, page, row, scenario, search, sees,
  until,
} from './browser.mjs';

const STREAM = `parcel-${'0123456789'.repeat(20)}`;
/** Long names that look like markup, parts of a URL, or several types. */
const ODD_STREAM = `<b>&/?#%2C+ü${'w'.repeat(488)}`;
const ODD_TYPE = `<b>a,b%41${'w'.repeat(491)}`;

const suggestions = () => page.locator('datalist option').evaluateAll((all) => all.map((it) => it.value));

/** @param {string[]} names */
const suggests = (...names) => until(async () => isDeepStrictEqual(await suggestions(), names));

/** Returns the positions of the events that are marked as dead letters. */
const marked = () => page.locator('tr', { hasText: 'set aside by mails' }).locator('.name').allInnerTexts();

async function searchByProducerTime() {
  await open('events');
  await search({ 'Produced since': '2011-03-02T09:00', 'Produced until': '2011-03-05T09:00' });
  await hasRows(3);
  await row('2011-03-02 09:00:00').waitFor();
  assert.match(page.url(), /time_since=2011-03-02T00.*time_until=2011-03-05T00/);
  await page.reload();
  assert.match(await page.getByLabel('Produced until').inputValue(), /^2011-03-05T09:00/);
  await checkLayout();
  await checkLayout(SCREEN);
  await search({ 'Recorded until': '2020-01-01T09:00' });
  await sees('No event matches');
}

async function markDeadLetters() {
  const urls = [];
  page.on('request', (request) => urls.push(request.url()));
  const count = (part) => urls.filter((url) => url.includes(part)).length;
  await open('events');
  await control(STREAM).click();
  await card(`History of ${STREAM}`).waitFor();
  assert.equal(count('/handling'), 0, 'nothing is set aside');

  create('mails', '--segments 1');
  await until(() => json('dead-letter list mails')[0]?.count === 7);
  await until(async () => `${await marked()}` === '23,24');
  await checkLayout();
  await checkLayout(SCREEN);
  await control('Next').click();
  await until(async () => `${await marked()}` === '25,26,27,28,29');
  // Leaving the page ends its refreshes, whose requests would be counted too.
  await page.goto('about:blank');
  urls.length = 0;
  await page.goBack();
  await until(() => count('/overview') >= 3);
  assert.equal(count('/handling'), 5, 'one request per row, which refreshes do not repeat');
  evener(`dead-letter skip mails --yes --sequence ${STREAM}`);
  await until(async () => `${await marked()}` === '28,29');

  await page.route('**/handling*', (route) => route.abort());
  await page.reload();
  await sees('Dead letters are not marked');
  await hasRows(5);
  await page.unroute('**/handling*');
  await control('mails').click();
  await sees('no mailbox', card('Latest attempts'));
  await open('letters');
  await card('Sequences').waitFor();
  await checkLayout(SCREEN);
}

async function showAge() {
  await open('events?types=late');
  await sees('No event matches');
  evener('append late --type late');
  await sees(/as of [\d:]+, [1-9]\d* s ago/, card('Log'));
  await control('Refresh').click();
  await hasRows(1);
}

async function browseNames() {
  await open('events');
  await control('Streams').click();
  await row(ODD_STREAM).waitFor();
  await hasRows(25);
  await checkLayout();
  await checkLayout(SCREEN);
  await search({ Prefix: 'order-' });
  await row('order-34').waitFor();
  await control('Next').press('Enter');
  await hasRows(5);
  await search({ Prefix: 'parcel' });
  await row(STREAM).getByRole('cell', { name: '29', exact: true }).waitFor();
  await search({ Prefix: 'none' });
  await sees('No stream matches');
  await search({ Prefix: '<b>&' });
  await control(ODD_STREAM).press('Enter');
  await card(`History of ${ODD_STREAM}`).waitFor();
  await checkLayout(SCREEN);

  await control('Types').click();
  await row('parcel.scanned.v1', '30').waitFor();
  await checkLayout();
  await checkLayout(SCREEN);
  await control(ODD_TYPE).click();
  await card('Log').waitFor();
  await hasRows(1);
  await checkLayout();
  await checkLayout(SCREEN);
}

async function suggestNames() {
  await open('events');
  await hasRows(25);
  await page.getByLabel('Types').fill('placed, <');
  await suggests(`placed, ${ODD_TYPE.replace(',b%', '%2Cb%25')}`);

  let late;
  await page.route('**/streams?*prefix=order-1&*', (route) => { late = route; });
  await page.getByLabel('Stream').fill('order-1');
  await until(() => late);
  await page.getByLabel('Stream').fill('parcel');
  await suggests(STREAM);
  await late.continue();
  await page.waitForResponse('**/overview');
  await page.waitForResponse('**/overview');
  assert.deepEqual(await suggestions(), [STREAM], 'a late answer has no effect');

  await page.getByLabel('Context').selectOption('unused');
  await page.getByLabel('Stream').fill('p');
  await suggests();
}

async function listsWithoutNames() {
  await open('streams?context=unused');
  await sees('This context has no streams');
  await open('types?context=all');
  await sees(/a merged context .* its sources: default, unused/);
  await control('Log').click();
  await hasRows(25);

  await page.route('**/streams?*', (route) => route.fulfill({ status: 503, json: { message: 'try again' } }));
  await open('streams');
  await sees('try again');
  await page.unroute('**/streams?*');
  await hasRows(25);
}

await scenario(async () => {
  const events = Array.from({ length: 30 }, (_, n) => ({
    id: `${n}`, source: '/test', type: 'parcel.scanned.v1', subject: STREAM, tags: 'depot=hamburg',
    time: new Date(Date.UTC(2011, 2, n + 1)), data: [23, 28].includes(n) ? { error: 'no mailbox' } : { n },
  }));
  await append(events);
  await searchByProducerTime();
  await markDeadLetters();

  await append(events.map((_, n) => ({ id: `${n}`, source: '/shop', type: 'placed', subject: `order-${10 + n}` })));
  await append([{ id: 'odd', source: '/test', type: ODD_TYPE, subject: ODD_STREAM, tags: 'depot=hamburg', data: 1 }]);
  evener('context create unused');
  evener('context merge all default unused');
  await browseNames();
  await suggestNames();
  await listsWithoutNames();
  await showAge();
});
