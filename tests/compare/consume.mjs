// The counterpart of `consume.py`. By default, KafkaJS commits after it has handled the messages of a fetch.

import { randomUUID } from "node:crypto";
import { createInterface } from "node:readline";

import kafkajs from "kafkajs";

// Its log would go to stdout.
const logCreator = () => (entry) => console.error(entry.log.message);
const kafka = new kafkajs.Kafka({ brokers: process.argv[2].split(","), logCreator });

function rateOf(consumer, count, autoCommitThreshold) {
  const first = Math.floor(count / 5);
  let [handled, begun] = [0, 0];
  return new Promise((resolve, reject) => {
    async function eachMessage({ message }) {
      JSON.parse(message.value.toString());
      if (++handled === first) begun = performance.now();
      if (handled === count) resolve((1000 * (count - first)) / (performance.now() - begun));
    }
    consumer.run({ eachMessage, autoCommitThreshold }).catch(reject);
  });
}

for await (const line of createInterface(process.stdin)) {
  const [per, count] = line.split(" ");
  const consumer = kafka.consumer({ groupId: randomUUID() });
  await consumer.connect();
  await consumer.subscribe({ topics: ["events"], fromBeginning: true });
  const rate = await rateOf(consumer, Number(count), per === "message" ? 1 : null);
  await consumer.disconnect();
  console.log(rate);
}
