// Erases a stream and an event, and sets a retention period.

import assert from 'node:assert/strict';
import { change, checkLayout, confirm, control, dialog, open, page, row, scenario, sees } from './browser.mjs';

await scenario(async () => {
  await open('overview');
  await control('Erasures').click();
  await control('Erase').click();
  await dialog.getByLabel('Stream', { exact: true }).fill('gone');
  await sees('would erase 2 events', dialog);
  await confirm();
  await change('Set retention', { Period: '90d' });
  await row('stream gone', 'complete').waitFor();
  await row('default', '90d').waitFor();
  await checkLayout();

  await open('events');
  await row('gone', 'erased').waitFor();
  assert.doesNotMatch(await page.innerText('main'), /c4nary/);
  await control('0').click();
  await change('Erase');
  await sees('The payload and the extensions of this event are erased.');
});
