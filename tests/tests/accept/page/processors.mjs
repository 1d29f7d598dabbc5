// The overview, every change to a processor, the actors, and 10,000 segments, on three nodes.

import assert from 'node:assert/strict';
import {
  SCREEN, card, change, checkLayout, confirm, control, create, dialog, evener, json, open, page, row, scenario, sees,
  until,
} from './browser.mjs';

const totals = () => json('processor show totals');

async function pauseByKeyboard() {
  await control('totals').press('Enter');
  await control('Pause').waitFor();
  await page.keyboard.press('Tab');
  await page.keyboard.press('Enter');
  await sees('it would change 1 processor', dialog);
  await page.keyboard.press('Enter');
  assert.notEqual(totals().state, 'paused', 'a change needs a reason');
  await page.keyboard.type('for <b>repairs</b>');
  await page.keyboard.press('Enter');
  await sees(/^Done$/, dialog);
  await page.keyboard.press('Escape');
  assert.equal(totals().state, 'paused');
  await row('pause', 'for <b>repairs</b>').waitFor();
}

async function replay() {
  await control('Reset').click();
  await sees('it would handle 2 events again', dialog);
  await dialog.getByRole('combobox').selectOption('position');
  await confirm({ Position: '1' });
  await sees('Replayed to position 1 of 2');
  assert.equal(json('processor handling 1')[0].state, 'pending');
  await control('Behind (1)').click();
  await row('paused', '1 event').waitFor();
  await control('Need attention (0)').click();
  await change('Resume');
  await sees('has ended', card('Replay'));
}

async function reshape() {
  assert.equal(await card('Segments').getByRole('row').count(), 0, 'healthy segments are collapsed');
  await control('Split').click();
  await dialog.getByLabel('Segment').fill('99');
  await sees('EV0302', dialog);
  assert(await control('Split', dialog).isDisabled());
  await dialog.getByLabel('Segment').fill('');
  await sees('it would change 1 segment', dialog);
  // The split is made but its answer is lost, so the user repeats it.
  await page.route('**/split', (route) => route.fetch().then(() => route.abort()), { times: 1 });
  await dialog.getByLabel('Reason').fill('a <b>test</b>');
  await control('Split', dialog).click();
  await sees('it is safe to try again', dialog);
  await confirm();
  assert.equal(totals().segments.length, 3);
  await change('Merge');
  await sees('All (2)');
  await control('Segment 1: caught-up').click();
  await card('What segment 1 waits for').waitFor();
  await control('Move', card('Segments')).click();
  await dialog.getByRole('combobox').selectOption('n3');
  await confirm();
  await sees('pinned to n3');
  await checkLayout();
  await change('Unpin');
  await change('Release');
  await change('Scale', { 'Minimum segments': '2', 'Maximum segments': '4' });
  await change('Throttle', { 'Events per second': '500' });
  await sees(/at most 500 events.*between 2 and 4/);
  await control('Count recent events').click();
  await row('account-1', '50 %').waitFor();
}

async function promoteSkipAndDelete() {
  create('totals@2', '--segments 1 --on-error stop');
  await control('totals@2').click();
  await change('Promote');
  assert.equal(totals().version, 2);
  evener('append account-1 --type t --data {"error":"overdrawn"}');
  await open('processor?name=totals&segments=0');
  await row('stalled', 'overdrawn').waitFor();
  assert.equal(json('processor handling 2')[0].state, 'failing');
  await change('Skip event');
  await until(() => totals().skipped === 1);
  await control('totals@1').click();
  await control('Promote').waitFor();
  await change('Delete');
  await sees('there is no processor totals@1');
}

async function actorsAndCluster() {
  evener('processor pause totals');
  create('mails', '--segments 3 --start head');
  evener('append <i>ada</i> --type t --data {"error":"<b>bounced</b>"}');
  await control('Actors').click();
  await row('mails/', 'dead', '<i>ada</i>', 'needs an operator', '<b>bounced</b>').waitFor();
  assert.match(await card('Segment workers').locator('tbody tr').first().innerText(), /dead/);
  await until(async () => await page.locator('.node .cell.warning').count() === 1);
  await card('Failed attempts/s').getByRole('img').waitFor();
  await checkLayout();
  evener('cluster drain n3 --reason rebooting');
  await sees('drained', card('n3'));
  await sees(/moved from n3 to n[12]: n3 is drained/, card('Timeline'));
  evener('cluster undrain n3');
  await control('Show all').click();
  await sees('rebooting');
  await checkLayout();
  evener('processor delete mails --yes');
  await control('Actors').click();
  await control('Supervision tree').click();
  for (const node of ['n1', 'n2', 'n3']) await sees('progress-sender', card(node));
  await checkLayout();
  await card('n1').getByRole('button', { expanded: true }).first().click();
  assert.equal(await card('n1').locator('tbody tr').count(), 1);
  await control('Cluster').click();
  await row('delete', 'totals').waitFor();
  await checkLayout();
}

async function manySegments() {
  create('wide', '--segments 10000 --start head');
  const checkSize = async () => {
    assert(await page.evaluate('document.body.scrollHeight') <= 2.5 * SCREEN.height);
    assert(await page.locator('*').count() < 1_500);
  };
  await control('Overview').click();
  await row('wide', '10,000', 'caught-up').waitFor();
  await card('Append rate').getByRole('img').waitFor();
  await checkSize();
  await checkLayout();
  await control('wide', card('Processors')).click();
  await sees('All (10,000)');
  await checkSize();
  await page.locator('.cell').first().click();
  await sees('1–10 of 79');
}

async function themesAndLostConnection() {
  await control('Overview').click();
  const background = () => page.evaluate('getComputedStyle(document.documentElement).backgroundColor');
  const light = await background();
  await page.emulateMedia({ colorScheme: 'dark' });
  assert.notEqual(await background(), light);
  await control('Theme: system').click();
  await page.reload();
  await card('Nodes').waitFor();
  assert.equal(await background(), light);
  await page.context().setOffline(true);
  await sees('No current data');
  await sees('the data below is from');
  await page.context().setOffline(false);
  await page.getByRole('alert').waitFor({ state: 'detached' });
  await page.route('**/overview', async (route) =>
    route.fulfill({ json: { ...await (await route.fetch()).json(), cluster: 'restored' } }), { times: 1 });
  await sees('now serves another cluster');
}

await scenario(async () => {
  await open('');
  await sees('There are no processors yet');
  await row('n3', 'up', 'free').waitFor();
  for (const account of [1, 2]) evener(`append account-${account} --type t --data 1`);
  create('totals', '--segments 2');
  await row('totals', 'caught-up').waitFor();
  await pauseByKeyboard();
  await replay();
  await reshape();
  await promoteSkipAndDelete();
  await actorsAndCluster();
  await themesAndLostConnection();
  await manySegments();
});
