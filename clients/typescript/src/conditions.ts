/** The conditions of an append or a timer, as their messages have them. */

import type { Conditions } from "./append.js";
import { items } from "./criteria.js";
import type * as pb from "./messages.js";
import { checkPosition, entriesOf, refuseUnknown } from "./options.js";

export const CONDITION_OPTIONS = ["unless", "marker", "expect"];

export function conditionFields({ unless, marker, expect = {} }: Conditions) {
  const criteria = [unless ?? []].flat();
  for (const item of criteria) refuseUnknown("a field of `unless`", item, ["types", "tags"]);
  checkPosition("`marker`", marker ?? 0);
  const conditional = unless !== undefined || marker !== undefined;
  const expectations = entriesOf("a stream of `expect`", expect).map(([stream, revision]): pb.Expectation => {
    if (revision === null) return { stream, noStream: true };
    checkPosition(`the expected revision of ${stream}`, revision);
    return { stream, revision };
  });
  return { conditions: conditional ? [{ criteria: items({ criteria }), marker: marker ?? 0 }] : [], expectations };
}
