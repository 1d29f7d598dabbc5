// Checks what only the TypeScript client has, against the node at EVENER_SERVER.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";

import { Client } from "evener";

const client = new Client();

// Unknown options are refused.
assert.throws(() => new Client({ timout: 1 }), /`timout` is not/);
assert.throws(() => client.tail({ backwards: true }), /`backwards` is not/);
await assert.rejects(client.append({ type: "t", payload: 1 }), /`payload` is not/);
await assert.rejects(client.admin.processorDelete("p", { dryRun: true }), /`dryRun` is not/);
await assert.rejects(client.work("p", console.log, { create: { segmnts: 1 } }), /`segmnts` is not/);
await assert.rejects(client.work("p", console.log, { create: false }), { code: "EV0300" });

// Decisions by tags keep their rule, and give up at their limit.
const tags = ["row=1"];
const seat = { type: "seat", tags };
await Promise.all(Array.from({ length: 8 }, () => client.decide({ tags }, ({ length }) => (length < 3 ? seat : []))));
const lose = () => client.append(seat).then(() => seat);
await assert.rejects(client.decide({ tags, attempts: 2 }, lose), { code: "EV0200" });
assert.equal((await client.read({ tags }).all()).length, 3 + 2);

// A tail outlasts its timeout while a server answers, and ends with its signal.
const slow = client.tail({ types: ["slow"], limit: 1, timeout: 2000 }).all();
await assert.rejects(client.tail({ signal: AbortSignal.timeout(100) }).all(), { name: "TimeoutError" });
await sleep(2100);
await client.append({ type: "slow" }, { tracking: { source: "file", position: 0 } });
assert.deepEqual([(await slow).length, await client.tracked("file"), await client.tracked("other")], [1, 0, undefined]);

// Names stay text, and a wait says what is missing.
await client.admin.processorCreate("idle", { remote: true, start: { time: new Date(0) } });
await assert.rejects(client.caughtUp("idle", { timeout: 100 }), /has a lag of .*no worker is connected.*EV0606/);
await assert.rejects(client.admin.processorShow("idle/busiest?"), { code: "EV0300" });
const reason = "a&dry_run=true +ü";
const { operation } = await client.admin.processorDelete("idle", { reason, dry_run: false });
assert.equal((await client.admin.operationsShow(operation)).reason, reason);

// A silent server times out, or is passed over.
const silent = createServer().listen(0, "127.0.0.1");
await once(silent, "listening");
const address = `127.0.0.1:${silent.address().port}`;
const impatient = new Client(address, { timeout: 200 });
const calls = [impatient.head(), impatient.admin.status(), impatient.tail().all()];
await Promise.all(calls.map((call) => assert.rejects(call, /no answer from/)));
const both = new Client(`${address}, ${process.env.EVENER_SERVER}`);
assert.equal((await both.admin.contextCreate("after-silence")).state, "done");
both.close();
await assert.rejects(both.head(), /closed/);
process.exit();
