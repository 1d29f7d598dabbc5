// Requests to the HTTP API.

/** @import { NodeActors, StoredEvent } from './types.js' */
import { byName } from './format.js';
import { query } from './route.js';

/** After this time, a node counts as not answering. */
const ANSWER_WAIT_MS = 15_000;

/** A failed request. Its status is 0 if there was no answer. */
export class ApiError extends Error {
  /**
   * @param {number} status
   * @param {{message: string, code?: string, hint?: string}} body
   */
  constructor(status, { message, code, hint }) {
    super(`${message}${code ? ` (${code})` : ''}${hint ? `; ${hint}` : ''}`);
    this.status = status;
    this.code = code;
  }
}

/** @param {unknown} error */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));

let answered = performance.now();

/** Returns when the latest answer arrived, on the clock of `performance`. */
export const lastAnswerAt = () => answered;

/** @type {(path: string, options?: RequestInit) => Promise<string>} */
export async function request(path, options) {
  const unanswered = () => Promise.reject(new ApiError(0, { message: `${location.host} does not answer` }));
  // The URL is relative, because a proxy may serve the node under a path.
  const url = `.${path}`;
  const response = await fetch(url, { signal: AbortSignal.timeout(ANSWER_WAIT_MS), ...options }).catch(unanswered);
  answered = performance.now();
  if (response.ok) return response.text().catch(unanswered);
  // A proxy's error may not be JSON.
  const body = await response.json().catch(() => null);
  throw new ApiError(response.status, { message: `${location.host} answered with status ${response.status}`, ...body });
}

/** @type {<T>(path: string, params?: import('./route.js').Params) => Promise<T>} */
export const get = async (path, params = {}) => JSON.parse(await request(path + query(params)));

/** @param {import('./route.js').Params} [params] */
export async function getActors(params) {
  /** @type {NodeActors[]} */
  const nodes = await get('/actors', params);
  return nodes.sort((a, b) => byName({ name: a.node }, { name: b.node }));
}

/** @param {string} name */
export const processorPath = (name) => `/processors/${encodeURIComponent(name)}`;

const rawJSON = /** @type {JSON['rawJSON'] | undefined} */ (JSON.rawJSON);

/** Whether `parseExact` works in this browser. Otherwise it rounds numbers to about 15 digits. */
export const KEEPS_NUMBERS = Boolean(rawJSON);

/** @type {(key: string, value: unknown, context?: {source: string}) => unknown} */
const keepDigits = (_, value, context) =>
  (typeof value === 'number' && rawJSON && context && context.source !== `${value}` ? rawJSON(context.source) : value);

/**
 * Parses JSON so that `JSON.stringify` writes each number with the digits that it had.
 * @param {string} text
 */
export const parseExact = (text) => JSON.parse(text, keepDigits);

/**
 * Reads events. That needs a majority, which may have erased what this node still has.
 * @param {import('./route.js').Params} params
 * @param {Record<string, string[]>} lists
 * @returns {Promise<StoredEvent[]>}
 */
export async function readEvents(params, lists = {}) {
  const rest = Object.entries(lists).filter(([, values]) => values.length)
    .map(([name, values]) => `&${name}=${values.map(encodeURIComponent).join(',')}`);
  const text = await request(`/events${query({ ...params, erased: 'stubs' })}${rest.join('')}`);
  const lines = text.trim().split('\n').map(parseExact);
  const end = lines.pop();
  if (end.code) throw new ApiError(200, end);
  return lines;
}

/** @type {(context: string | undefined, position: number) => Promise<StoredEvent | undefined>} */
export const readEvent = async (context, position) =>
  (await readEvents({ context, from: position, to: position + 1 }))[0];

/**
 * Reads the events at these positions.
 * @type {(context: string | undefined, positions: number[]) => Promise<StoredEvent[]>}
 */
export const readEach = async (context, positions) =>
  (await Promise.all(positions.map((position) => readEvent(context, position)))).filter((it) => it !== undefined);
