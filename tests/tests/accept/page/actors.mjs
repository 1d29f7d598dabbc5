// Failing keys, searches, limits and workers, on one node. With an argument, only the step of that name runs.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import {
  SCREEN, append, card, checkLayout, control, create, evener, handlerWith, json, open, page, row, scenario, sees, until,
} from './browser.mjs';

const segmentWorkers = card('Segment workers');

/** @type {(type: string, subjects: string[], data?: object) => Promise<void>} */
const appendTo = (type, subjects, data = {}) =>
  append(subjects.map((subject) => ({ id: randomUUID(), source: '/test', type, subject, data })));

/** @type {(prefix: string, length: number) => string[]} */
const keys = (prefix, length) => Array.from({ length }, (_, n) => `${prefix}-${n}`);

/** @param {string} text */
const searchFor = (text) => page.getByRole('searchbox').fill(text);

async function failingKeys() {
  await appendTo('mails', ['ada', 'ada', 'ada'], { error: 'bounced' });
  await appendTo('mails', ['<b>bob', '<b>bob', '<b>bob'], { error: 'no mailbox' });
  create('mails', '--type mails --segments 1');
  await until(() => json('processor show mails').set_aside.letters === 6);
  await open('actors');
  await row('mails/0', '2 events behind it', '2 keys with 6 events set aside').waitFor();
  for (const [text, cause] of [['ada', 'bounced'], ['BOB', 'no mailbox']]) {
    await searchFor(text);
    await sees(cause, card('Failing keys'));
    await sees('mails/0', segmentWorkers);
  }
  await checkLayout();
  await control('<b>bob').click();
  await sees('no mailbox', card('Latest attempts'));
  evener('processor delete mails --yes');
}

async function catchingUp() {
  await appendTo('totals', ['account'], { error: 'overdrawn' });
  await appendTo('totals', Array(40).fill('account'), { slow: true });
  evener('processor create totals --type totals --segments 1 --retry-attempts 1 --exec',
    handlerWith('case $line in *slow*) sleep 1; esac'));
  await until(() => json('processor show totals').set_aside.letters === 41);
  await open('actors');
  await row('totals/0', 'overdrawn').waitFor();
  writeFileSync('fixed', '');
  evener('dead-letter retry totals --all');
  await row('totals/0', 'catching-up', '1 key with').waitFor();
  assert.doesNotMatch(await segmentWorkers.innerText(), /overdrawn|failure/);
  await open('letters?name=totals');
  await row('account', 'catching up').waitFor();
  assert.equal(await card('Causes').count(), 0);
  await control('account').click();
  await sees('The failure is over');
  assert.doesNotMatch(await page.innerText('main'), /overdrawn|retrying/);
  evener('processor delete totals --yes');
}

async function segmentSearch() {
  create('wide', '--type wide --segments 16');
  await open('actors');
  for (const [text, found] of [['wide/1', 'wide/1'], ['segment 14', 'wide/14']]) {
    await searchFor(text);
    await until(async () => `${await segmentWorkers.locator('td.name').allInnerTexts()}` === found);
  }
  await open('timeline');
  await searchFor('nothing of the kind');
  await sees('No entry matches');
  for (const text of ['wide/3', 'segment 14']) {
    await searchFor(text);
    await sees('assigned to');
  }
  evener('processor delete wide --yes');
}

async function busyProcessor() {
  for (const name of keys('idle', 5)) create(name, '--type none --segments 1');
  create('throttled', '--type throttled --segments 1');
  evener('processor throttle throttled --rate 2');
  await appendTo('throttled', keys('order', 500));
  await open('actors');
  await sees('2 more processors', card('n1'));
  await control('throttled', card('n1')).waitFor();
  for (const view of ['actors', 'overview', 'processor?name=throttled']) {
    await open(view);
    await sees('a rate limit', card('Limits'));
    await sees('Another node or worker does not help', card('Limits'));
  }
  for (const name of [...keys('idle', 5), 'throttled']) evener(`processor delete ${name} --yes`);
}

async function busyKey() {
  await appendTo('ledger', Array(1_000).fill('<b>hot'));
  evener('processor create ledger --type ledger --exec', handlerWith('sleep 0.1'));
  await open('processor?name=ledger');
  await sees('one busy key: <b>hot', card('Limits'));
  await row('n1', 'handling', '1 of 16').waitFor();
  await checkLayout();
  await open('actors');
  await sees('1 of 16 slots in use', card('n1'));
  evener('processor delete ledger --yes');
}

/** @param {string} release */
function startWorker(release) {
  const env = { ...process.env, WORKER_PROCESSOR: 'steps', EVENER_WORKER: '<b>pod', EVENER_RELEASE: release };
  const worker = spawn(process.env.WORKER, { env, stdio: 'ignore' });
  process.on('exit', () => worker.kill('SIGKILL'));
  worker.unref();
  return worker;
}

async function workers() {
  const first = startWorker('v1');
  await open('actors');
  await row('<b>pod', 'release v1', 'idle', 'closed', '0 of 16').waitFor();
  await appendTo('step', keys('order', 1_000), { sleep_ms: 1_000 });
  await appendTo('step', keys('order', 1_000), { sleep_ms: 1_000 });
  await row('<b>pod', 'handling', '16 of 16', ' s').waitFor();
  await sees('all slots are busy', card('Limits'));
  await sees(/^Add \d+ workers?, for \d+ in all$/, card('Limits'));

  const second = startWorker('v2');
  await open('processor?name=steps');
  await sees(/^2 · \d+ wanted$/);
  for (const release of ['v1', 'v2']) await row('<b>pod#', `release ${release}`).waitFor();
  await checkLayout();
  await checkLayout(SCREEN);
  first.kill('SIGTERM');
  await sees(/\(release v1\) was stopped/, card('Timeline'));
  second.kill('SIGKILL');
  await sees(/\(release v2\) crashed/, card('Timeline'));
}

await scenario(async () => {
  for (const step of [failingKeys, catchingUp, segmentSearch, busyProcessor, busyKey, workers]) {
    if ((process.argv[2] ?? step.name) === step.name) await step();
  }
});
