/** The lists of the streams and the event types of a context, fetched a page at a time. */

import type * as pb from "./messages.js";
import { type CallOptions, refuseUnknown } from "./options.js";

/** The most names that a node returns in a page. */
const NAMES_PAGE_MAX = 1000;

/** What is listed. The timeout applies to each page. */
export interface ListOptions extends CallOptions {
  /** Only names that begin with this. */
  prefix?: string;
  /** Only names after this one. */
  after?: string;
}

export interface ListedStream {
  stream: string;
  /** The revision of its last event, from 0. */
  revision: number;
}

export interface ListedType {
  type: string;
  /** The number of its events, including the stubs of erased ones. */
  count: number;
}

/** Yields the pages of the list with this name. */
export async function* listed<Page extends { next?: string }>(
  name: string,
  options: ListOptions,
  fetch: (request: pb.ListRequest) => Promise<Page>,
): AsyncGenerator<Page> {
  refuseUnknown(`an option of ${name}`, options, ["prefix", "after", "context", "timeout"]);
  const { prefix, context } = options;
  let { after } = options;
  do {
    const page = await fetch({ context, prefix, after, limit: NAMES_PAGE_MAX });
    yield page;
    after = page.next;
  } while (after !== undefined);
}
