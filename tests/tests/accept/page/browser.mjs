// Drives the console as a user does, by labels and visible text.

/** @import { Locator, Page } from 'playwright-core' */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { createRequire } from 'node:module';
import { setTimeout } from 'node:timers/promises';

const { chromium } = createRequire(new URL('../../../../target/ci/npm/', import.meta.url))('playwright-core');
const { EVENER, EVENER_SERVER, EVENER_CHROMIUM = 'chromium' } = process.env;
const TIMEOUT_MS = 60_000;

export const SCREEN = { width: 1280, height: 800 };

/** A handler program that fails for events with an `error` in their data, unless the file `fixed` exists here. */
export const HANDLER = `while read -r line; do
  id=\${line#*:}; id=\${id%%,*}; error=\${line#*'"error":"'}
  if [ "$error" = "$line" ] || [ -e '${process.cwd()}/fixed' ]; then echo '{"delivery":'$id',"ok":true}'
  else printf '{"delivery":%s,"error":"%s"}\\n' $id "\${error%%'"'*}"; fi
done`;

/** @param {string} command A shell command that runs first for each `$line`. */
export const handlerWith = (command) => HANDLER.replace('\n', () => `\n  ${command}\n`);

const executablePath = execFileSync('sh', ['-c', 'command -v "$0"', EVENER_CHROMIUM], { encoding: 'utf8' }).trim();
const browser = await chromium.launch({ executablePath, args: ['--disable-gpu'] });

/** @type {Page} */
export const page = await browser.newPage({ viewport: SCREEN, ignoreHTTPSErrors: true, timezoneId: 'Asia/Tokyo' });
page.setDefaultTimeout(TIMEOUT_MS);

/**
 * Runs a scenario, which also fails on an uncaught error or a violation of the content security policy.
 * @param {() => Promise<void>} steps
 */
export async function scenario(steps) {
  const errors = [];
  page.on('pageerror', (error) => errors.push(error));
  page.on('console', (message) => /Content Security|Trusted/.test(message.text()) && errors.push(message.text()));
  try {
    await steps();
    assert.deepEqual(errors, []);
  } catch (error) {
    console.error(page.url(), errors, await page.innerText('body'));
    throw error;
  } finally {
    await browser.close();
  }
}

/** @type {(words: string, ...more: string[]) => string} */
export const evener = (words, ...more) =>
  execFileSync(EVENER, [...words.split(' '), ...more], { encoding: 'utf8', stdio: 'pipe', maxBuffer: Infinity }).trim();

/** @type {(words: string, ...more: string[]) => any} */
export const json = (words, ...more) => JSON.parse(evener(words, ...more, '-o', 'json'));

/** @type {(name: string, flags: string) => string} */
export const create = (name, flags) => evener(`processor create ${name} --retry-attempts 1 ${flags} --exec`, HANDLER);

/** @param {object[]} events */
export const append = async (events) =>
  assert((await page.request.post(`${EVENER_SERVER}/events`, { data: { events } })).ok());

/** @param {() => unknown} condition */
export async function until(condition) {
  const deadline = Date.now() + TIMEOUT_MS;
  while (!await condition()) {
    assert(Date.now() < deadline, `timed out waiting for ${condition}`);
    await setTimeout(100);
  }
}

/** @param {string} view */
export const open = (view) => page.goto(`${EVENER_SERVER}/#/${view}`);

/** @param {string} name */
export const card = (name) => page.getByRole('region', { name, exact: true });

/** @type {(name: string, within?: Page | Locator) => Locator} */
export const control = (name, within = page) =>
  within.getByRole('button', { name, exact: true }).or(within.getByRole('link', { name, exact: true })).first();

/** @type {(text: string | RegExp, within?: Page | Locator) => Promise<void>} */
export const sees = (text, within = page) => within.getByText(text).first().waitFor();

/** @param {string[]} texts */
export const row = (...texts) => texts.reduce((rows, hasText) => rows.filter({ hasText }), page.locator('tr')).first();

/** @param {number} count */
export const hasRows = (count) =>
  until(async () => await page.locator('tbody').last().locator('tr').count() === count);

/** @param {Record<string, string>} fields */
export async function search(fields) {
  for (const [label, value] of Object.entries(fields)) await page.getByLabel(label, { exact: true }).fill(value);
  await control('Search').click();
}

export const dialog = page.getByRole('dialog');

/**
 * Fills in the open dialog, applies its change, and waits for the outcome.
 * @param {Record<string, string>} fields
 */
export async function confirm(fields = {}, outcome = /^Done$/) {
  for (const [label, value] of Object.entries({ ...fields, Reason: 'a <b>test</b>' })) {
    await dialog.getByLabel(label, { exact: true }).fill(value);
  }
  await dialog.locator('.primary').click();
  await sees(outcome, dialog);
  await control('Close').click();
}

/** @type {(verb: string, fields?: Record<string, string>, within?: Locator) => Promise<void>} */
export async function change(verb, fields, within) {
  await control(verb, within).click();
  await confirm(fields);
}

/** Checks that the view needs no horizontal scrolling, by default on a phone, and that no user's text became markup. */
export async function checkLayout(screen = { width: 375, height: 700 }) {
  await page.setViewportSize(screen);
  const tooWide = (all) => all.filter((it) => it.scrollWidth > it.clientWidth).map((it) => it.textContent);
  assert.deepEqual(await page.locator('html, .card, .scroll').evaluateAll(tooWide), []);
  assert.equal(await page.locator('main :is(b, img)').count(), 0);
  await page.setViewportSize(SCREEN);
}
