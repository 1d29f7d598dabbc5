// The label of a worker's release.

import assert from "node:assert/strict";

import { sharedNode, test, until, work } from "./support.mjs";

const { client } = await sharedNode();

for (const [what, variable, release, shown] of [
  ["no release by default", undefined, undefined, null],
  ["the release of the variable", "v1", undefined, "v1"],
  ["the release of the option", "v1", "v2", "v2"],
  ["no release if the option is empty", "v1", "", null],
]) {
  test(`the status shows ${what}`, async ({ t, name }) => {
    if (variable) process.env.EVENER_RELEASE = variable;
    else delete process.env.EVENER_RELEASE;
    work(t, client, name, () => {}, { release });
    const listed = async () => (await client.admin.clusterStatus()).workers?.find((it) => it.processor === name);
    assert.equal((await until(listed)).release, shown);
  });
}
