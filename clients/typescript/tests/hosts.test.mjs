import assert from "node:assert/strict";
import { describe, it } from "node:test";

import { caughtUp, sharedNode, startProgram, until } from "./support.mjs";

const { client, url } = await sharedNode();

describe("a signal ends the program", { concurrency: true, timeout: 90_000 }, () => {
  for (const [host, signal, ending, output] of [
    ["server", "SIGTERM", [null, "SIGTERM"], ["returned"]],
    ["loop", "SIGINT", [null, "SIGINT"], ["returned"]],
    ["thread", "SIGTERM", [null, "SIGTERM"], []],
    ["exitHook", "SIGTERM", [143, null], ["returned", "hook"]],
    ["background", "SIGINT", [null, "SIGINT"], ["returned"]],
    ["longCleanup", "SIGINT", [0, null], ["returned", "clean"]],
    ["serverAndCleanup", "SIGTERM", [null, "SIGTERM"], ["returned", "clean"]],
    ["callback", "SIGTERM", [0, null], ["returned", "clean"]],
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
      child.kill(signal);
      assert.deepEqual([await exit, lines], [ending, ["attempt 1", ...output]]);
      assert.doesNotMatch(errors.join(), /Warning/);
    });
  }
});
