/** Declaring and creating the processor of a worker. */

import { Admin, type ProcessorCreateOptions } from "./api.js";
import { namedTypes } from "./criteria.js";
import { hasCode } from "./error.js";
import type * as pb from "./messages.js";
import { refuseUnknown } from "./options.js";
import type { Server } from "./server.js";
import type { Upcasters } from "./upcast.js";

const [UNKNOWN_PROCESSOR, EXISTS] = ["EV0300", "EV0301"];
/** The options that describe the request instead of the processor. */
const OF_REQUEST = ["dry_run", "operation", "reason", "timeout"];

/** The key of the option of `work` with which a test learns that its worker runs. */
export const ON_ACCEPTED = Symbol("on accepted");

/** Creates a processor that is missing at the start. One that an operator deletes later stays deleted. */
export class Creation {
  /** The name of the declared version. */
  readonly offered: string;
  /** The stored types that the worker handles, or none if it takes all. */
  readonly types: string[];
  /** What offers declare, until one is accepted: a later one must not undo the change of an operator. */
  declaration?: string;
  hasExisted = false;
  onAccepted?: () => void;
  private readonly name: string;
  private readonly options?: ProcessorCreateOptions;
  private readonly repeated = new Set<Server>();
  private readonly logged = new Set<string>();
  private pending?: Promise<unknown>;

  constructor(
    private readonly admin: Admin,
    name: string,
    create: ProcessorCreateOptions | boolean = true,
    upcasters: Upcasters,
  ) {
    if (create && create !== true) refuseUnknown("a field of `create`", create, [...createOptions(), "timeout"]);
    this.options = create ? upcasters.widened(create === true ? {} : create) : undefined;
    this.types = namedTypes(this.options ?? {});
    const { version } = this.options ?? {};
    const [plain = name, named] = String(name).split("@");
    if (version != null && named !== undefined && Number(named) !== version) {
      throw new TypeError(`the processor is ${name}, but \`create\` declares version ${version}: name it ${plain}`);
    }
    this.name = version == null ? name : plain;
    this.offered = version != null && version > 1 ? `${plain}@${version}` : this.name;
    const declared = Object.entries(this.options ?? {}).filter(([field, value]) => {
      return value != null && !OF_REQUEST.includes(field);
    });
    if (declared.length > 0) this.declaration = JSON.stringify(Object.fromEntries(declared));
  }

  /** Logs what a node says about the declaration. */
  accept({ notes }: pb.Accepted): void {
    for (const note of notes) {
      if (!this.logged.has(note)) console.warn(`${this.offered}: ${note}`);
      this.logged.add(note);
    }
    this.declaration = undefined;
    this.hasExisted = true;
    this.onAccepted?.();
  }

  /** Returns what remains of a server's refusal: nothing if the offer should be repeated at once. */
  async resolve(server: Server, error: Error): Promise<Error | undefined> {
    if (!hasCode(error, UNKNOWN_PROCESSOR) || !this.options || this.repeated.has(server)) return error;
    try {
      if (!this.hasExisted) await (this.pending ??= this.create());
    } catch (refused) {
      this.pending = undefined;
      if (refused instanceof TypeError) throw refused;
      if (!hasCode(refused, EXISTS)) return refused as Error;
    }
    this.hasExisted = true;
    this.repeated.add(server);
    return undefined;
  }

  private async create(): Promise<void> {
    const { changed } = await this.admin.processorCreate(this.name, { ...this.options, remote: true });
    // Another worker may have been first.
    if (changed === 0) return;
    console.warn(`created the processor ${this.offered}${this.declaration ? ` with ${this.declaration}` : ""}`);
  }
}

/** Returns the names of the options of `processorCreate`, which only the generated method has. */
function createOptions(): string[] {
  let names: string[] = [];
  const record = ({ known }: { known: string[] }) => {
    names = known;
    return new Promise<never>(() => {});
  };
  void new Admin(record).processorCreate("");
  return names;
}
