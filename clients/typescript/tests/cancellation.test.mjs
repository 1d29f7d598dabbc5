import assert from "node:assert/strict";
import { once } from "node:events";

import * as evener from "evener";

import { caughtUp, gate, proxy, sharedNode, startProgram, test, until, withDeadline, work } from "./support.mjs";

const { client, url } = await sharedNode();

test("a handler that returns after its cancellation has not handled its event", async ({ t, name }) => {
  const seen = [];
  await client.append({ type: name });
  const handler = async ({ signal, timeLeft, emit }) => {
    const left = timeLeft();
    if (seen.length === 0) await once(signal, "abort");
    seen.push([left > 0 && left <= 500, signal.reason instanceof evener.Cancelled, timeLeft() === 0]);
    emit({ type: `${name}.out`, data: seen.length });
  };
  work(t, client, name, handler, { create: withDeadline("500ms") });
  await caughtUp(client, name);
  assert.deepEqual([seen[0], seen.at(-1)], [[true, true, true], [true, false, false]]);
  assert.deepEqual((await client.read({ types: [`${name}.out`] }).all()).map(({ data }) => data), [seen.length]);
});

test("an awaited extension holds while the handler blocks the thread", async ({ t, name }) => {
  const wasInTime = [];
  await client.append({ type: name });
  const handler = async ({ extend, timeLeft }) => {
    await extend(20_000);
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1200);
    wasInTime.push(timeLeft() > 0);
  };
  work(t, client, name, handler, { create: withDeadline("500ms") });
  // An extension may reach the node too late. Without one, no attempt succeeds.
  await caughtUp(client, name);
  assert.deepEqual([wasInTime.at(-1), await client.admin.deadLetterList(name)], [true, []]);
});

test("a handler whose connection is lost is told, and its sequence waits for it", async ({ t, name, logged }) => {
  const [link, stuck, steps] = [await proxy(t, url), gate(t), []];
  const far = new evener.Client(link.address);
  await client.append({ type: name, subject: "a" });
  const handler = async ({ signal }) => {
    steps.push("begin");
    if (steps.length === 1) {
      link.cut();
      await once(signal, "abort");
      steps.push("told");
      await stuck;
    }
    steps.push("end");
  };
  work(t, far, name, handler);
  t.after(() => far.close());
  await until(() => logged.some((line) => line.includes("still runs a cancelled handler")));
  stuck.open();
  await caughtUp(client, name);
  assert.deepEqual(steps, ["begin", "told", "end", "begin", "end"]);
});

/** Starts stopping.mjs, and returns once its handler runs. */
async function startWorker(t, name) {
  await client.append({ type: name });
  const { child, lines, exit } = startProgram(t, "stopping.mjs", url, name);
  await until(() => lines.includes("begin"));
  child.kill("SIGTERM");
  await until(() => lines.includes("own listener"));
  return { child, lines, exit };
}

test("SIGTERM lets a handler finish, and leaves no listener behind", async ({ t, name }) => {
  const { child, lines, exit } = await startWorker(t, name);
  child.stdin.end();
  assert.deepEqual(await exit, [0, null]);
  assert.deepEqual(lines, ["begin", "own listener", "end", "listeners 0"]);
  await caughtUp(client, name);
});

test("a second signal of either kind ends the process", async ({ t, name }) => {
  const { child } = await startWorker(t, name);
  child.kill("SIGINT");
  assert.equal(await until(() => child.signalCode), "SIGINT");
});

test("work throws only after the handlers of its other connections are answered", async ({ t, name }) => {
  const [other, finished] = [await sharedNode(), []];
  await client.admin.processorCreate(name, { remote: true, types: [name] });
  await client.append({ type: name });
  // The other cluster lacks the processor, and is reached only once the handler runs.
  const begun = gate(t);
  const link = await proxy(t, other.url, begun);
  const both = new evener.Client(url, link.address);
  t.after(() => both.close());
  const handler = async () => {
    begun.open();
    await new Promise((resolve) => setTimeout(resolve, 1500));
    finished.push(true);
  };
  await assert.rejects(both.work(name, handler, { create: false }), { code: "EV0300" });
  assert.deepEqual(finished, [true]);
  await caughtUp(client, name);
});
