// Three nodes that are ejected, frozen, cut off and killed. The third has a long name, as in Kubernetes.
// With an argument, only the step of that name runs.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import {
  SCREEN, append, card, checkLayout, control, create, evener, handlerWith, json, open, page, row, scenario, sees, until,
} from './browser.mjs';

/** @type {Record<string, number>} */
const PROCESS_IDS = JSON.parse(process.env.PROCESS_IDS);
const LONG = Object.keys(PROCESS_IDS).find((name) => name.length > 2);
const STALE_MS_MAX = 5_000;
/** The timeline records a lost majority only if it lasts longer than two leases. */
const OUTAGE_MS = 11_000;

/** @type {(signal: string, ...nodes: string[]) => void} */
const send = (signal, ...nodes) => nodes.forEach((node) => process.kill(PROCESS_IDS[node], signal));

/** @type {(type: string, length: number, data?: object) => Promise<void>} */
const appendKeys = (type, length, data = {}) =>
  append(Array.from({ length }, () => ({ id: randomUUID(), source: '/test', type, subject: randomUUID(), data })));

/** @param {string} name */
const isSpread = (name) => new Set(json(`processor show ${name}`).segments.map((it) => it.owner ?? 'n1')).size === 3;

async function longNames() {
  create('notifications', '--type mail --segments 1');
  evener(`processor move notifications --segment 0 --node ${LONG}`);
  await appendKeys('mail', 1, { error: 'the mail server has refused the address' });
  await open('actors');
  await row('notifications/0', LONG, 'has refused').waitFor();
  await checkLayout(SCREEN);
  await checkLayout({ ...SCREEN, width: 1_440 });
  await checkLayout();
  evener('processor delete notifications --yes');
}

async function colours() {
  const colour = () => row('n2').locator('.owner').getAttribute('class');
  await open('overview');
  await card('Nodes').waitFor();
  const before = await colour();
  await page.route('**/overview', async (route) => {
    const overview = await (await route.fetch()).json();
    await route.fulfill({ json: { ...overview, nodes: [{ ...overview.nodes[0], name: 'added' }, ...overview.nodes] } });
  });
  await row('added').waitFor();
  assert.equal(await colour(), before);
  await page.unrouteAll({ behavior: 'wait' });
}

async function ejection() {
  const breaks = `[ $PPID = ${PROCESS_IDS.n2} ] && line="$line"'"error":"no route to the database"'`;
  evener('processor create orders --type order --segments 6 --exec', handlerWith(breaks));
  await until(() => isSpread('orders'));
  await open('overview');
  await until(async () => {
    await appendKeys('order', 10);
    return row('n2', 'ejected for orders').isVisible();
  });
  assert.equal(await row('n2', 'ejected').locator('.badge.ok').count(), 0);
  await checkLayout(SCREEN);
  evener('processor delete orders --yes');
}

async function frozenNode() {
  await open('overview');
  await card('Nodes').waitFor();
  send('SIGSTOP', 'n1');
  await page.locator('.stale').waitFor({ timeout: STALE_MS_MAX });
  await sees('No current data');
  const alert = page.getByRole('alert');
  assert.deepEqual(await alert.getByRole('link').allInnerTexts(), [LONG, 'n2']);
  const other = await page.context().browser().newPage();
  await other.goto(await control('n2', alert).getAttribute('href'));
  await sees('Served by n2', other);
  await other.close();
  send('SIGCONT', 'n1');
  await alert.waitFor({ state: 'detached' });
}

async function lostMajority() {
  create('totals', '--segments 3 --start head');
  await until(() => isSpread('totals'));
  await open('actors');
  await sees('idle', card('n1'));
  send('SIGSTOP', 'n2', LONG);
  await sees('There is no leader');
  const since = Date.now();
  await sees('leaderless', card('n1'));
  await sees('unreachable', card('n2'));
  await row('totals/', 'n1', 'leaderless').waitFor();
  assert.doesNotMatch(await page.locator('.nodes').innerText(), /idle|session ends/);
  await control('See what to do').click();
  await row('n1', 'leaderless', 'free').waitFor();
  await open('processor?name=totals');
  await sees('leaderless', page.locator('.heading'));
  await until(() => Date.now() - since > OUTAGE_MS);
  send('SIGCONT', 'n2', LONG);
  await open('timeline');
  await sees(/had no majority for \d+ s/);
  evener('processor delete totals --yes');
}

async function deadNode() {
  const chart = card('Handled events/s');
  const lines = () => chart.locator('.line[d*=L]').count();
  create('audit', '--segments 3');
  await open('actors');
  await until(async () => await lines() === 3);
  send('SIGKILL', 'n2');
  await sees('n2 down', chart);
  assert.equal(await lines(), 3);
}

await scenario(async () => {
  for (const step of [longNames, colours, ejection, frozenNode, lostMajority, deadNode]) {
    if ((process.argv[2] ?? step.name) === step.name) await step();
  }
});
