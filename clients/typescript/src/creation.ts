/** Creating the processor that a program works for. */

import type { Admin, ProcessorCreateOptions } from "./api.js";
import { hasCode } from "./error.js";
import type { Server } from "./proto.js";

const [UNKNOWN_PROCESSOR, EXISTS] = ["EV0300", "EV0301"];

/** Creates a processor that is missing at the start. One that an operator deletes later stays deleted. */
export class Creation {
  hasExisted = false;
  private readonly repeated = new Set<Server>();
  private pending?: Promise<unknown>;

  constructor(
    private readonly admin: Admin,
    private readonly name: string,
    private readonly create: ProcessorCreateOptions | boolean = true,
  ) {}

  /** Returns what remains of a server's refusal: nothing if the offer should be repeated at once. */
  async resolve(server: Server, error: Error): Promise<Error | undefined> {
    if (!hasCode(error, UNKNOWN_PROCESSOR) || !this.create || this.repeated.has(server)) return error;
    const options = { ...(this.create === true ? {} : this.create), remote: true };
    try {
      if (!this.hasExisted) await (this.pending ??= this.admin.processorCreate(this.name, options));
    } catch (refused) {
      this.pending = undefined;
      if (refused instanceof TypeError) throw refused;
      if (!hasCode(refused, EXISTS)) return refused as Error;
    }
    this.hasExisted = true;
    this.repeated.add(server);
    return undefined;
  }
}
