/** A throwaway node for tests: `import { startNode } from "evener/testing"`. */

import { type ChildProcess, spawn } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import type { Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";

import type { Database } from "./checkpoint/database.js";
import { Client, type ClientOptions } from "./client.js";
import type { NewEvent, StoredEvent, Untyped } from "./event.js";
import { sender } from "./http.js";
import { refuseUnknown } from "./options.js";
import { Servers } from "./servers.js";
import { Clock, type SettleOptions } from "./testing/clock.js";
import { type TestWorker, Workers } from "./testing/workers.js";
import type { Timer } from "./timer.js";
import { TimedOut, within } from "./waiting.js";
import type { Handlers, WorkerOptions } from "./work.js";

export type { SettleOptions, TestWorker };

const START_TIMEOUT = 30_000;
/** How much of the end of a node's log is kept, in characters. */
const LOG_LENGTH_MAX = 16_384;
/** Removes a node and its folder once stdin is closed, which happens even if this process is killed. */
const WATCHDOG = `trap '' INT TERM; read -r line; kill -9 "$0"; rm -rf "$1" || { sleep 1; rm -rf "$1"; }`;

export interface NodeOptions {
  /** The program `evener`: by default EVENER_BINARY, or else the one on PATH. */
  binary?: string;
  /** Further arguments of `evener serve`. */
  args?: string[];
  /** The options of its `client`. */
  client?: ClientOptions;
  /** How long the start may take, in milliseconds: by default 30 s. */
  timeout?: number;
}

/** A cluster of one node, on free ports of 127.0.0.1 and with its data in a temporary folder. */
export interface TestNode {
  url: string;
  client: Client;
  /** Returns the end of its log. */
  log(): string;
  /** Runs a worker in the background, as `client.work` does, and returns when the node has accepted it. */
  run<Stored = StoredEvent, New = NewEvent | Timer, Db extends Database = Untyped>(
    processor: string,
    handler: Handlers<Stored, New, Db>,
    options?: WorkerOptions<Db, Stored>,
  ): Promise<TestWorker>;
  /** Waits until no timer is due and all unpaused processors are idle. Fails if a worker of `run` has crashed. */
  settle(options?: SettleOptions): Promise<void>;
  /** Skips time from timer to timer, and settles at each. */
  advance(milliseconds: number, options?: SettleOptions): Promise<void>;
  /** Returns the node's time. */
  now(): Promise<Date>;
  /** Stops the workers, closes the client, ends the node, and deletes its data. So does the end of this process. */
  stop(): Promise<void>;
}

/** Starts a node, and returns when it accepts requests. */
export async function startNode(options: NodeOptions = {}): Promise<TestNode> {
  refuseUnknown("an option of startNode", options, ["binary", "args", "client", "timeout"]);
  const { binary = process.env.EVENER_BINARY || "evener", args = [], timeout = START_TIMEOUT } = options;
  // A member of another cluster cannot skip time.
  const joins = args.some((arg) => /^--join(=|$)/.test(arg));
  const node = new NodeProcess(binary, joins ? args : ["--test-node", ...args]);
  try {
    const url = await node.ready(timeout);
    const client = new Client(url, options.client ?? {});
    const [servers, workers] = [new Servers([url], options.client ?? {}), new Workers(client)];
    const clock = new Clock(sender(servers), workers);
    return {
      url,
      client,
      log: () => node.log,
      // The types of the events are checked at compile time only.
      run: (processor, handler, options) => workers.run(processor, handler as never, options as never),
      settle: (options) => clock.advance(0, options),
      advance: (milliseconds, options) => clock.advance(milliseconds, options),
      now: () => clock.now(),
      async stop() {
        await workers.stop();
        client.close();
        servers.close();
        await node.stop();
      },
    };
  } catch (error) {
    await node.stop();
    throw error;
  }
}

class NodeProcess {
  log = "";
  private readonly folder = mkdtempSync(join(tmpdir(), "evener-test-"));
  private readonly child: ChildProcess;
  /** Resolves with the reason why the node does not run. */
  private readonly ended: Promise<string>;

  constructor(binary: string, args: string[]) {
    const ports = ["--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"];
    // The settings of a real cluster must not apply to this node.
    const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("EVENER_")));
    const serve = ["serve", "--data", join(this.folder, "data"), "--name", "test", ...ports, "--bootstrap", ...args];
    this.child = spawn(binary, serve, { env, stdio: ["ignore", "pipe", "pipe"] });
    this.child.stderr!.setEncoding("utf8").on("data", (text) => (this.log = (this.log + text).slice(-LOG_LENGTH_MAX)));
    const watchdog = this.child.pid === undefined ? undefined : watch(this.child.pid, this.folder);
    this.ended = new Promise<string>((resolve) => {
      const hint = "put the program `evener` on PATH, or set EVENER_BINARY to its path";
      this.child.on("error", (error) => resolve(`failed to run ${binary} (${error.message}); ${hint}`));
      this.child.on("close", (code, signal) => resolve(`${binary} ended with ${signal ?? `status ${code}`}`));
    }).finally(() => {
      watchdog?.kill("SIGKILL");
      rmSync(this.folder, { recursive: true, force: true, maxRetries: 5 });
    });
  }

  /** Returns the URL that the node prints when it is ready. From then on, it does not keep this process alive. */
  async ready(timeout: number): Promise<string> {
    const printed = new Promise<string>((resolve) => createInterface(this.child.stdout!).once("line", resolve));
    const failed = this.ended.then((why) => Promise.reject(new Error(`${why}\n${this.log}`.trim())));
    const line = await within(Promise.race([printed, failed]), timeout).catch((error) => {
      throw error instanceof TimedOut ? new Error(`the node was not ready within ${timeout} ms\n${this.log}`) : error;
    });
    this.handles().forEach((handle) => handle.unref());
    return JSON.parse(line).http;
  }

  async stop(): Promise<void> {
    this.handles().forEach((handle) => handle.ref());
    this.child.kill("SIGKILL");
    await this.ended;
  }

  private handles() {
    return [this.child, this.child.stdout as Socket, this.child.stderr as Socket];
  }
}

function watch(pid: number, folder: string): ChildProcess {
  const watchdog = spawn("/bin/sh", ["-c", WATCHDOG, String(pid), folder], { stdio: ["pipe", "ignore", "ignore"] });
  // Without a shell, only `stop` ends the node.
  watchdog.on("error", () => {}).unref();
  (watchdog.stdin as Socket).unref();
  return watchdog;
}
