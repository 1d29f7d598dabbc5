/**
 * Generator functions, whose call does not run their body. Another function can hide one, so the result of each call is
 * checked, too.
 */

import { types } from "node:util";

const ADVICE = "write it without `*` and `yield`";

export function refuseGenerator(what: string, given: unknown): void {
  if (!types.isGeneratorFunction(given)) return;
  throw new TypeError(`${what} is a generator function, so a call would not run its body: ${ADVICE}`);
}

/** Returns the result of a call, unless it is a generator. */
export function ran<Result>(what: string, result: Result): Result {
  if (!types.isGeneratorObject(result)) return result;
  throw new TypeError(`${what} returned a generator, whose body has not run: ${ADVICE}`);
}
