// The login of a secure node, and what the console offers to each token.

import assert from 'node:assert/strict';
import { card, change, control, create, evener, json, open, page, row, scenario, sees, until } from './browser.mjs';

Object.assign(process.env, { EVENER_CA: 'n1/tls/ca.pem', EVENER_TOKEN_FILE: 'n1/admin.token' });

/** @param {string} token */
async function logIn(token) {
  await page.getByLabel('Access token').fill(` ${token} `);
  await control('Log in').click();
}

/** @param {string[]} names */
async function lacks(...names) {
  for (const name of names) assert.equal(await control(name).count(), 0, name);
}

async function observer() {
  await open('processor?name=mails');
  await logIn('wrong');
  await sees('unknown, expired or revoked');
  await logIn(evener('token create watcher --role observe'));
  await sees('1 set aside', card('Segments'));
  await lacks('Pause', 'Events', 'Timers', '1 sequence', 'Count recent events');
  assert.doesNotMatch(await page.innerText('body'), /canary|Dead letters/);
  assert.match(await page.evaluate('document.cookie'), /^__Host-evener-key=[\w-]+$/, 'scripts see only the key');
  await control('Overview').click();
  await sees('mails', card('Verdict'));
  assert.doesNotMatch(await page.innerText('body'), /canary/);
  await open('letters');
  await sees('Your token lacks the role read');
  await sees('mails has 1 event set aside');
  await open('actors?search=order-1');
  await sees('The keys of mails are not searched');
  await control('Overview').click();
  await control('Log out watcher').click();
  await sees('Log in to Evener');
  assert.equal(await page.getByRole('alert').count(), 0);
}

async function operatorOfOneContext() {
  await logIn(evener('token create night-shift --role operate,read --context shop'));
  await sees('limited to contexts');
  await lacks('private');
  await control('mails').click();
  await change('Pause');
  await row('pause', 'night-shift').waitFor();
  await control('Actors').click();
  await card('n1').waitFor();
  await control('Cluster').click();
  await card('Contexts').waitFor();
  await control('Events').click();
  await control('Streams').click();
  await control('order-1', card('Streams')).click();
  await row('set aside by mails').waitFor();
  await control('0').click();
  await control('order-1', row('mails', 'set aside')).click();
  await control('Retry').waitFor();
  await lacks('Edit');
  await control('Timers').click();
  await row('expire-shop').waitFor();
  await lacks('Cancel');
}

async function writerOfOneContext() {
  await logIn(evener('token create checkout --role observe,read,append --context shop'));
  await control('Timers').click();
  await control('Cancel', row('expire-shop')).click();
  await control('Cancel timer').click();
  await sees('No timer is pending');
}

await scenario(async () => {
  evener('context create shop');
  for (const context of ['shop', 'default']) {
    evener(`append order-1 --context ${context} --type t --data {"error":"canary"}`);
    evener(`timer set expire-${context} --context ${context} --in 1h --type expired`);
  }
  create('mails', '--segments 1 --context shop');
  create('private', '--segments 1 --start head');
  await until(() => json('dead-letter list mails').length === 1);
  const forbidden = [];
  page.on('response', (response) => response.status() === 403 && forbidden.push(response.url()));
  await observer();
  await operatorOfOneContext();
  assert.deepEqual(forbidden, []);

  const roles = ['observe', 'read', 'operate'];
  assert.deepEqual(await page.evaluate(async () => (await fetch('/caller')).json()), {
    name: 'night-shift', roles: ['read', 'operate'], cluster: [], contexts: { shop: roles },
    processors: { mails: roles },
  });
  assert.equal(await page.evaluate(async () => (await fetch('/events/0/handling')).status), 403);
  await open('types?context=default');
  await sees('lacks the role read');
  assert.match(evener('token whoami'), /admin/);

  evener('token revoke night-shift');
  await sees(/Your login has ended: .*revoked/);
  assert.doesNotMatch(await page.innerText('body'), /canary/);
  await writerOfOneContext();
});
