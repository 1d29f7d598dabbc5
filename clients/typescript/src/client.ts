/** Appending, reading and following events. */

import { setTimeout as sleep } from "node:timers/promises";

import { type ClientReadableStream, type ServiceError } from "@grpc/grpc-js";

import { areGiven, load, type Credentials } from "./credentials.js";
import { converted, EvenerError, isMisconfigured, isRepeatable } from "./error.js";
import { identified, message, type Event } from "./event.js";
import type * as pb from "./messages.js";
import { checkKnown } from "./options.js";
import { connect, reachable, received, unary, type Server } from "./proto.js";
import { EMPTY_HISTORY, Reading } from "./reading.js";
import { work, type Handler, type WorkOptions } from "./work.js";

/** How often a call is repeated if a server cannot answer for now. */
const ATTEMPTS = 20;
/** If no server was ever reached, a call fails after this time, in milliseconds: usually the address is wrong. */
const FIRST_ANSWER_TIMEOUT = 3000;
/** How long a server may take to answer an append, in milliseconds: it gives up after ten seconds. */
const ANSWER_TIMEOUT = 15_000;
/** The slowest upload that an append waits for, in bytes per millisecond: half of what the server accepts. */
const BYTES_PER_MS_MIN = 32;

const HTTPS = /^https:\/\//i;
const TAIL_OPTIONS = ["types", "tags", "criteria", "stream", "context", "from", "history", "to", "since", "limit"];
const READ_OPTIONS = [...TAIL_OPTIONS, "until", "backwards", "consistency"];

/** Which events: of any of the types, with all of the tags. */
export interface Criteria {
  types?: string[];
  tags?: string[];
}

/** What is read. */
export interface Options extends Criteria {
  stream?: string;
  /** The first position. */
  from?: number;
  /** The `history` of the reading that this one resumes. It fails with EV0110 if events were lost since then. */
  history?: string;
  /** The context to read: by default `default`. */
  context?: string;
  limit?: number;
  /** Returns the last event first. */
  backwards?: boolean;
}

/** What an append requires, and refuses the events otherwise. */
export interface Conditions {
  /** No such event exists at or after `marker`, which a read returns. */
  unless?: Criteria;
  marker?: number;
  /** The streams are at these revisions; null: the stream has no event. */
  expect?: Record<string, number | null>;
}

/** Where events are appended, and on which conditions. */
export interface AppendOptions extends Conditions {
  /** By default `default`. */
  context?: string;
}

/** The positions of appended events: of the first one, and after the last one. */
export interface Appended {
  first: number;
  next: number;
  alreadyStored: boolean;
}

/** A client of the nodes at these addresses, such as `127.0.0.1:4750`. A call uses the first one that answers. */
export class Client {
  private readonly servers: Server[];
  private first = 0;

  /** The credentials for `https://` addresses may follow the last address. */
  constructor(...args: (string | Credentials)[]) {
    const addresses = args.filter((arg) => typeof arg === "string");
    const credentials = args.find((arg) => typeof arg !== "string") ?? {};
    if (addresses.length === 0 && args.length > 0) throw new TypeError("name the servers first, each as a string");
    checkKnown("an option of Client", credentials, ["ca", "token"]);
    const given = (addresses.length > 0 ? addresses : ["127.0.0.1:4750"]).map((url) =>
      areGiven(credentials) && !url.includes("://") ? `https://${url}` : url,
    );
    const tls = given.some((url) => HTTPS.test(url)) ? load(credentials) : undefined;
    this.servers = given.map((url) =>
      connect(url.replace(/^https?:\/\/|\/$/gi, ""), HTTPS.test(url) ? tls : undefined),
    );
  }

  /** Appends events: all or none. */
  async append(appended: Event | Event[], options: AppendOptions = {}): Promise<Appended> {
    checkKnown("an option of append", options, ["context", "unless", "marker", "expect"]);
    const { context, unless, marker, expect = {} } = options;
    checkKnown("a field of `unless`", unless ?? {}, ["types", "tags"]);
    const conditional = unless !== undefined || marker !== undefined;
    const expectations = Object.entries(expect).map(([stream, revision]): pb.Expectation =>
      revision === null ? { stream, noStream: true } : { stream, revision },
    );
    // Repeating it with the same ids stores the events once.
    const given = [appended].flat().map(identified);
    const events = given.map(message);
    const request: pb.AppendRequest = {
      events,
      conditions: conditional ? [{ criteria: criteria(unless), marker: marker ?? 0 }] : [],
      expectations,
      context,
    };
    const bytes = events.reduce((sum, { json, binary }) => sum + (json ?? binary ?? "").length, 0);
    const timeout = ANSWER_TIMEOUT + bytes / BYTES_PER_MS_MIN;
    const append = (server: Server) =>
      unary<pb.AppendResponse>(timeout, (options, done) => server.events.append(request, options, done));
    try {
      const { first = 0, next = 0, alreadyStored = false } = await this.repeated(append);
      return { first, next, alreadyStored };
    } catch (error) {
      if (error instanceof EvenerError) error.events = given;
      throw error;
    }
  }

  /** Reads existing events. */
  read<Data = any>({ types, tags, ...rest }: Options = {}): Reading<Data> {
    checkKnown("an option of read", rest, READ_OPTIONS);
    const history = rest.history ?? EMPTY_HISTORY;
    const request: pb.ReadRequest = { criteria: criteria({ types, tags }), ...rest, history };
    return new Reading(() => this.pages((server) => server.events.read(request)), false, history);
  }

  /** Reads existing events and then new ones, until the connection breaks. */
  tail<Data = any>({ types, tags, ...rest }: Omit<Options, "backwards" | "limit"> = {}): Reading<Data> {
    checkKnown("an option of tail", rest, TAIL_OPTIONS);
    const history = rest.history ?? EMPTY_HISTORY;
    const request: pb.TailRequest = { criteria: criteria({ types, tags }), ...rest, history };
    return new Reading(() => this.pages((server) => server.events.tail(request)), true, history);
  }

  /**
   * Handles the events of a processor that was created with `--remote`, until the signal is aborted, Ctrl-C or SIGTERM.
   * The program is connected to all servers. Name every node: each delivers only the events of its own segments.
   */
  async work<Data = any>(processor: string, handler: Handler<Data>, options: WorkOptions = {}): Promise<void> {
    checkKnown("an option of work", options, ["credits", "concurrency", "signal", "beforeReplay", "afterReplay"]);
    await work(this.servers, processor, handler, options);
  }

  /** Closes the connections. */
  close(): void {
    this.servers.forEach(({ events, processing }) => [events, processing].forEach((service) => service.close()));
  }

  /** Yields the pages of a read. It begins when the first one is wanted, at the first server that answers. */
  private async *pages<Page>(begin: (server: Server) => ClientReadableStream<Page>): AsyncGenerator<Page> {
    const { server, call, pages, first } = await this.repeated(async (server) => {
      const call = begin(server);
      const pages = received(call);
      return { server, call, pages, first: await pages.next() };
    });
    try {
      for (let page = first; !page.done; page = await pages.next()) yield page.value;
    } catch (failed) {
      throw converted(failed as ServiceError, server);
    } finally {
      call.cancel();
    }
  }

  /** Makes a call, and repeats it with the next server if one cannot answer for now. */
  private async repeated<Answer>(call: (server: Server) => Promise<Answer>): Promise<Answer> {
    const begun = Date.now();
    let unknown: Error | undefined;
    for (let attempt = 1; ; attempt++) {
      const first = this.first;
      const server = this.servers[first]!;
      try {
        await reachable(server);
        return await call(server);
      } catch (failed) {
        const error = converted(failed as ServiceError, server);
        if (!isRepeatable(failed as ServiceError)) throw error;
        // After an attempt that may have taken effect, no later one proves that the call had none.
        if (error instanceof EvenerError && error.code === "EV0401") unknown = error;
        const isAbsent = attempt >= this.servers.length && !this.servers.some(({ wasReached }) => wasReached);
        const isLate = isAbsent && Date.now() - begun > FIRST_ANSWER_TIMEOUT;
        if (isLate || isMisconfigured(this.servers) || attempt === ATTEMPTS) throw unknown ?? error;
        // Another call may have moved on already.
        if (this.first === first) this.first = (first + 1) % this.servers.length;
        await sleep(Math.min(25 * 2 ** attempt, 1000));
      }
    }
  }
}

function criteria({ types = [], tags = [] }: Criteria = {}): pb.Criterion[] {
  return types.length + tags.length > 0 ? [{ types, tags }] : [];
}
