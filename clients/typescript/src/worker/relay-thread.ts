/**
 * The program of the relay's thread, which carries gRPC calls without decoding their messages. It is a string without
 * dependencies, so a bundler can neither omit nor rewrite it. `relay.ts` has the types of what it posts.
 */
export const RELAY_THREAD = `
const { connect } = require("node:http2");
const { parentPort, workerData: busyUntil } = require("node:worker_threads");

// A message has a flag and its length in front.
const PREFIX_BYTES = 5;
// The interval between pings in milliseconds, and how many may pass without an answer.
const [PING_INTERVAL, UNANSWERED_MAX] = [2000, 5];

parentPort.on("message", ({ port, url, ca, headers }) => {
  const session = connect(url, { ca, maxSessionMemory: Number.MAX_SAFE_INTEGER });
  const end = (details, trailers = {}) => {
    port.postMessage({ details, trailers });
    port.close();
  };
  let unanswered = 0;
  const hear = () => (unanswered = 0);
  const pinging = setInterval(() => {
    if (++unanswered > UNANSWERED_MAX) end("it does not answer pings");
    else if (!session.connecting && !session.destroyed) session.ping((error) => error || hear());
  }, PING_INTERVAL);
  port.on("close", () => {
    clearInterval(pinging);
    session.destroy();
  });
  session.on("error", (error) => end(error.message));
  session.on("connect", () => {
    port.postMessage("connected");
    carry(session.request(headers).on("data", hear), port, end);
  });
});

function carry(stream, port, end) {
  const send = (bytes) => {
    const frame = Buffer.concat([Buffer.alloc(PREFIX_BYTES), bytes]);
    frame.writeUInt32BE(bytes.length, 1);
    if (stream.writable) stream.write(frame);
  };
  port.on("message", send);
  onMessage(stream, (bytes) => {
    const at = process.hrtime.bigint();
    if (bytes.length === 0 && at < Atomics.load(busyUntil, 0)) send(bytes);
    port.postMessage({ bytes, at }, [bytes.buffer]);
  });
  // A call that fails at once has its status in the headers.
  let trailers;
  stream.on("trailers", (given) => (trailers = given));
  stream.on("response", (given) => {
    trailers = given;
    if (given[":status"] !== 200) end("a proxy answers with status " + given[":status"], given);
  });
  for (const event of ["end", "close", "error"]) {
    stream.on(event, (error) => end(error?.message ?? "the connection was closed", trailers));
  }
}

function onMessage(stream, receive) {
  let [chunks, length, needed] = [[], 0, PREFIX_BYTES];
  stream.on("data", (chunk) => {
    chunks.push(chunk);
    length += chunk.length;
    if (length < needed) return;
    let rest = Buffer.concat(chunks);
    for (;;) {
      needed = PREFIX_BYTES + (rest.length < PREFIX_BYTES ? 0 : rest.readUInt32BE(1));
      if (rest.length < needed) break;
      receive(new Uint8Array(rest.subarray(PREFIX_BYTES, needed)));
      rest = rest.subarray(needed);
    }
    [chunks, length] = [[rest], rest.length];
  });
}
`;
