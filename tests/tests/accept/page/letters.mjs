// Events and dead letters, with names and causes that look like markup or parts of a URL.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import {
  append, card, change, checkLayout, confirm, control, create, dialog, evener, hasRows, json, open, page, row, scenario,
  search, sees, until,
} from './browser.mjs';

const NAME = 'mails?a#b';
const STREAM = '<img src=x> &/?#%2C+ü';
/** More digits than a JavaScript number keeps. */
const LONG = '12345678901234567890123';

const letters = () => json(`dead-letter list ${NAME}`);

/** Events that are set aside make the lag the widest column. */
async function overview() {
  await open('processors');
  await row(NAME, 'events set aside').waitFor();
  await checkLayout({ width: 1180, height: 800 });
}

async function browse() {
  await open('events');
  await hasRows(25);
  await control('Next').click();
  await hasRows(9);
  await checkLayout();
  await control('a=1,5').click();
  await hasRows(1);
  await search({ Tags: '', Types: 'odd, later' });
  await hasRows(3);
  await search({ 'Recorded until': '2020-01-01T09:00' });
  await sees('No event matches');
  assert.match(page.url(), /until=2020-01-01T00/);
  await page.reload();
  assert.match(await page.getByLabel('Recorded until').inputValue(), /^2020-01-01T09:00/);
  await search({ 'Recorded until': '', 'Recorded since': '2020-01-01T09:00' });
  await hasRows(3);
  await control('Follow').click();
  await sees('following');
  await page.getByLabel('Stream').fill('half typed');
  evener('append fresh --type later --data 1');
  await hasRows(4);
  assert.equal(await page.locator(':focus').inputValue(), 'half typed', 'a refresh keeps the input');
  await control(STREAM).click();
  await control('0', card(`History of ${STREAM}`)).click();
  await sees(LONG, card('Payload'));
  await row('others', 'not selected').waitFor();
  await checkLayout();
  await control(STREAM, row(NAME, 'set aside')).click();
}

async function editAndSkip() {
  await control('Edit').click();
  const payload = await dialog.getByLabel('Payload').inputValue();
  await dialog.getByLabel('Payload').fill('{');
  await sees('not valid JSON', dialog);
  await confirm({ Payload: payload.replace('bold', 'still') });
  await sees('<b>still', card('Latest attempts'));
  await sees(LONG, card('Payload that handlers receive'));
  await checkLayout();
  await change('Restore');
  await sees('<b>bold', card('Payload that handlers receive'));
  await control('Skip').click();
  await sees('discards 1 event', dialog);
  evener(`dead-letter skip ${NAME} --yes --sequence`, STREAM);
  await dialog.getByLabel('Reason').fill('too late');
  await control('Skip', dialog).click();
  await sees('event 0 is no longer the failing one', dialog);
  await control('Cancel').click();
  await sees('second', card('Payload that handlers receive'));
  await change('Skip');
  await sees('This sequence is not set aside');
  await open('event?position=2');
  await row(NAME, 'Its handler succeeded').waitFor();
  await open('event?position=999');
  await sees('there is no event at position 999');
}

async function bulk() {
  // Failures count as an outage, in which every sequence is still retried, until half as many others have succeeded.
  let fine = 0;
  await until(() => {
    for (let n = 0; n < 4; n += 1) evener(`append fine-${fine++} --type mail --data 1`);
    return letters().every((letter) => letter.state === 'dead');
  });
  await open('letters');
  await sees('1–25 of 31');
  await checkLayout();
  await control('Next').click();
  await hasRows(6);
  await page.keyboard.type('/USER-2');
  await hasRows(11);
  await page.reload();
  await hasRows(11);
  for (const user of [20, 21]) await page.getByLabel(`Select user-${user}`).check();
  await control('Drop 2 selected').click();
  await sees('discards 2 events', dialog);
  await confirm();
  assert.equal(letters().length, 29);
  writeFileSync('fixed', '');
  // The cause of this group is a part of the largest group's.
  await change('Retry', {}, card('Causes').getByRole('row').filter({ has: page.getByText(/^no mailbox$/) }));
  await until(() => letters().length === 27);
  await change('Retry', {}, row('550 no mailbox for …'));
  await until(() => letters().length === 1);
  await change('Retry all');
  await sees('Nothing is set aside');
}

await scenario(async () => {
  evener(`append --type odd --tag a=1,5 --data {"error":"<b>bold","n":${LONG}}`, STREAM);
  evener('append --type odd --data {"error":"second"}', STREAM);
  evener('append --type odd --data 1', STREAM);
  const events = Array.from({ length: 31 }, (_, n) => {
    const error = ['no mailbox', 'no mailbox', 'timeout'][n] ?? `550 no mailbox for u${n}`;
    return { id: `${n}`, source: '/test', type: 'mail', subject: `user-${n}`, data: { error } };
  });
  await append(events);
  create(NAME, '--segments 8');
  create('others', '--segments 1 --type other');
  await until(() => letters().length === 32);
  await overview();
  await browse();
  await editAndSkip();
  await bulk();
});
