import assert from "node:assert/strict";
import { describe, it } from "node:test";

import { postgres } from "./databases.mjs";
import { caughtUp, sharedNode, startProgram, until } from "./support.mjs";

const { client, url } = await sharedNode();
const { connectionString, options } = (await postgres()).database.options;
process.env.HOST_POOL = JSON.stringify({ connectionString, options });

describe("a signal ends the program", { concurrency: true, timeout: 180_000 }, () => {
  for (const [host, signal, ending, output] of [
    ["server", "SIGTERM", [null, "SIGTERM"], ["returned"]],
    ["loop", "SIGINT", [null, "SIGINT"], ["returned"]],
    ["thread", "SIGTERM", [null, "SIGTERM"], []],
    ["exitHook", "SIGTERM", [143, null], ["returned", "hook"]],
    ["background", "SIGINT", [null, "SIGINT"], ["returned"]],
    ["longCleanup", "SIGINT", [0, null], ["returned", "clean"]],
    ["serverAndCleanup", "SIGTERM", [null, "SIGTERM"], ["returned", "clean"]],
    ["callback", "SIGTERM", [0, null], ["returned", "clean"]],
    ["projection", "SIGTERM", [0, null], ["returned"]],
    ["pending", "SIGTERM", [0, null], ["returned", "flushed"]],
    ["draining", "SIGTERM", [0, null], ["returned", "answered"]],
    ["listener", "SIGTERM", [0, null], ["listener", "returned"]],
    ["many", "SIGTERM", [0, null], Array(12).fill("returned")],
  ]) {
    it(host, async (t) => {
      const name = host.toLowerCase();
      await client.append({ type: name });
      const { child, lines, errors, exit } = startProgram(t, "host.mjs", url, name, host);
      await until(() => lines.length);
      await caughtUp(client, name);
      const signalled = performance.now();
      child.kill(signal);
      assert.deepEqual([await exit, lines], [ending, ["attempt 1", ...output]]);
      assert.equal(performance.now() - signalled >= 60_000, host === "background");
      assert.doesNotMatch(errors.join(), /Warning/);
    });
  }
});
