// The calls of a load, and the confirmation of one that may be stale.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";

import { Metadata, status } from "@grpc/grpc-js";
import { Timer } from "evener";

import { mockNode, required, test, v1 } from "./support.mjs";

const FILE = join(required("EVENER_REPOSITORY", "the top of the repository"), "tests/data/conformance/decisions.txt");
const STATUSES = { broken: status.UNAVAILABLE };
const TYPES = { initial: () => "", evolve: (seen, { type }) => (type === "!" ? refuse("evolve") : seen + type) };
const circular = {};
circular.self = circular;
const BESIDE = {
  timer: Timer.cancel("k"),
  identified: { type: "e", id: "1" },
  unencodable: { type: "e", data: circular },
};

function refuse(code) {
  throw Object.assign(new Error(code), { code });
}

/** Returns a client of a node that answers as the script says, a function that decides so, and the steps of both. */
async function scripted(t, script) {
  const steps = [];
  const step = (...words) => {
    const answer = script[steps.length]?.split(" -> ")[1] ?? "EV0900";
    steps.push(`${words.filter(Boolean).join(" ")} -> ${answer}`);
    if (answer in STATUSES) refuse(STATUSES[answer]);
    if (!answer.startsWith("EV")) return answer;
    const metadata = new Metadata();
    metadata.set("evener-error-bin", Buffer.from(v1.Error.serialize({ code: answer })));
    throw Object.assign(new Error(answer), { code: status.ABORTED, metadata });
  };
  const read = (name, { from = 0, forDecision, basis }) => {
    const answer = step(name, `from=${from}`, forDecision && "for_decision", basis && `basis=${basis}`);
    const { events: types = "", ...fields } = Object.fromEntries(answer.split(" ").map((word) => word.split("=")));
    const events = [...types].map((type, nth) => ({ position: from + nth, revision: from + nth, event: { type } }));
    return { ...fields, events, next: from + events.length };
  };
  const append = (name, { expectations: [{ revision }], basis }) => {
    step(name, `revision=${revision}`, basis && `basis=${basis}`);
  };
  const unary = (answer) => (call, done) => {
    Promise.resolve(call.request).then(answer).then((message = {}) => done(null, message), done);
  };
  const client = await mockNode(t, v1.Events, {
    ReadPage: unary((request) => read("ReadPage", request)),
    Read: (call) => (call.write(read("Read", call.request)), call.end()),
    Append: unary((request) => append("Append", request)),
    AppendWithTimers: unary((request) => append("AppendWithTimers", request.append)),
    SaveSnapshot: unary(({ json }) => void step("SaveSnapshot", JSON.parse(json))),
  });
  const decide = (seen) => {
    const answer = step("decide", seen);
    if (answer === "refusal") refuse(answer);
    return answer === "nothing" ? [] : [{ type: "e" }, BESIDE[answer] ?? []].flat();
  };
  return { client, decide, steps };
}

for (const paragraph of readFileSync(FILE, "utf8").trim().split("\n\n").slice(1)) {
  const [title, ...script] = paragraph.split("\n");
  test(title, async ({ t }) => {
    const { client, decide, steps } = await scripted(t, script);
    const snapshots = title.includes("snapshots") ? { name: "types.v1", every: 1 } : undefined;
    const basis = { stream: "s", attempts: title.includes("one attempt") ? 1 : 3, pure: true };
    const decided = client.aggregate({ ...TYPES, snapshots }).decide(basis, decide);
    const end = await decided.then(() => "returns", (error) => `throws ${error.code ?? error.name}`);
    assert.deepEqual([...steps, end], script);
  });
}

for (const [form, decideOn] of Object.entries({
  events: (client, query, decide) => client.decide(query, (all) => decide(all.map(({ type }) => type).join(""))),
  aggregate: (client, query, decide) => client.aggregate(TYPES).decide(query, decide),
  typed: (client, query, decide) => client.typed().aggregate(TYPES).decide({ ...query, pure: false }, decide),
})) {
  test(`${form}: unless it is pure, a function gets only confirmed states, once for each attempt`, async ({ t }) => {
    const script = [
      ...["ReadPage from=0 -> events=a marker=1", "decide a -> event", "Append revision=0 -> EV0201"],
      ...["ReadPage from=1 -> events=b marker=2", "decide ab -> refusal"],
    ];
    const { client, decide, steps } = await scripted(t, script);
    const code = await decideOn(client, { stream: "s" }, decide).catch((error) => error.code);
    assert.deepEqual([steps, code], [script, "refusal"]);
  });
}
