// Uses a secure node with the credentials of the environment, and prints the outcome of each step.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";

import { Client } from "evener";

const [url, plainUrl, otherUrl, otherCa] = process.argv.slice(2);

/** @param {Promise<unknown>} call */
const code = (call) => call.then(() => "ok", (error) => (error.isTemporary ? "temporary" : error.code));

for (const refused of [
  new Client(url, { ca: otherCa }),
  new Client(plainUrl.replace("http://", "")),
  new Client(url.replace("https:", "http:")),
  new Client(url, { token: "unknown" }),
]) {
  console.log(await code(refused.append({ type: "t" })), await code(refused.work("p", console.log)));
  refused.close();
}
const token = readFileSync(process.env.EVENER_TOKEN_FILE, "utf8");
const explicit = new Client(otherUrl, url, { ca: readFileSync(process.env.EVENER_CA), token });
console.log(await code(explicit.append({ type: "t" })));
explicit.close();
const client = new Client(url);
assert.equal((await client.admin.processorShow("p")).name, "p");
assert.equal(await code(new Client(url, { ca: otherCa }).admin.status()), "EV0740");
assert.equal(await code(new Client(plainUrl.replace("http://", "")).admin.status()), "EV0741");
assert.equal(await code(client.admin.tokenList()), "EV0707");
console.log(await code(client.read({ context: "system" }).all()));
const tail = client.tail()[Symbol.asyncIterator]();
console.log((await tail.next()).value.type);
console.log(await code(client.work("p", () => console.log("handled"))), await code(tail.next()));
client.close();
