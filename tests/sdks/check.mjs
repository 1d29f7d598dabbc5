/** Prints the position of each event on stdin, or why the SDK rejects it, alone or in a batch. */

import { createInterface } from "node:readline";
import { HTTP } from "cloudevents";

for await (const body of createInterface({ input: process.stdin })) {
  try {
    HTTP.toEvent({ headers: { "content-type": "application/cloudevents-batch+json" }, body: `[${body}]` });
    const event = HTTP.toEvent({ headers: { "content-type": "application/cloudevents+json" }, body });
    event.validate();
    console.log(String(event.position));
  } catch (error) {
    console.log(JSON.stringify(String(error)));
  }
}
