import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { startNode } from "evener/testing";

import { test, until } from "./support.mjs";

test("a node that cannot start says why", async () => {
  await assert.rejects(startNode({ binary: "no-such-evener" }), /failed to run no-such-evener.*set EVENER_BINARY/);
  await assert.rejects(startNode({ args: ["--nonsense"] }), /ended with status \d.*--nonsense/s);
});

test("a node may ask to join another one", async ({ t }) => {
  const { client, stop } = await startNode();
  t.after(stop);
  const [{ peer }] = (await client.admin.clusterStatus()).members;
  // The other node refuses it, because both have the same name.
  await assert.rejects(startNode({ args: ["--join", peer] }), /EV0508/);
});

for (const [how, last] of Object.entries({ exits: "", "is killed": 'process.kill(process.pid, "SIGKILL");' })) {
  test(`a node leaves nothing behind if its process ${how}`, async ({ t }) => {
    const folder = mkdtempSync(join(tmpdir(), "evener-tmp-"));
    t.after(() => rmSync(folder, { recursive: true }));
    const program = `import { startNode } from "evener/testing";
      const { url, client } = await startNode();
      console.log(url, await client.head());
      ${last}`;
    const options = { cwd: new URL(".", import.meta.url), env: { ...process.env, TMPDIR: folder }, timeout: 50_000 };
    const { stdout, error } = spawnSync(process.execPath, ["--input-type=module", "--eval", program], options);
    assert.ifError(error);
    assert.match(`${stdout}`, /^http:\/\/127\.0\.0\.1:\d+ 0\n$/);
    await until(() => readdirSync(folder).length === 0);
    await until(() => fetch(`${stdout}`.split(" ")[0]).then(() => false, () => true));
  });
}
