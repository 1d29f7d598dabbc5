// Numbers, times and values as text.

const WHOLE = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });
const COMPACT = new Intl.NumberFormat('en', { notation: 'compact', maximumFractionDigits: 1 });
const NAMES = new Intl.Collator('en', { numeric: true });
// This locale writes dates as in ISO 8601.
const DATE_TIME = new Intl.DateTimeFormat('sv', { dateStyle: 'short', timeStyle: 'medium' });

export const number = WHOLE.format;
export const compact = COMPACT.format;

/** @type {(count: number, noun: string) => string} */
export const plural = (count, noun) => `${number(count)} ${noun}${count === 1 ? '' : 's'}`;

/**
 * Returns the message of a cause, without the stack trace that may follow it.
 * @param {string} cause
 */
export const firstLine = (cause) => cause.trim().split(/\r?\n/, 1)[0] ?? '';

/** @param {string | number} time */
export const dateTime = (time) => DATE_TIME.format(new Date(time));

/** @param {string | number} time */
export const clock = (time) => dateTime(time).slice(-8);

/** @param {string} time */
export const due = (time) => (Date.parse(time) <= Date.now() ? 'retry due now' : `retry at ${clock(time)}`);

/** @param {number} seconds */
export function duration(seconds) {
  if (seconds < 120) return `${seconds < 10 ? compact(Math.max(0, seconds)) : number(seconds)} s`;
  if (seconds < 7_200) return `${number(seconds / 60)} min`;
  return seconds < 172_800 ? `${number(seconds / 3_600)} h` : `${number(seconds / 86_400)} days`;
}

/** @param {number} perSecond */
export const rate = (perSecond) => (perSecond < 10 ? compact : number)(perSecond);

/** @param {number} ms */
export const millis = (ms) => (ms >= 1_000 ? duration(ms / 1_000) : `${ms && ms < 1 ? ms.toFixed(2) : number(ms)} ms`);

/** @param {number} count */
export function bytes(count) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, count)) / 10));
  const scaled = count / 1024 ** power;
  return `${scaled < 10 ? compact(scaled) : number(scaled)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`;
}

/** @param {import('./types.js').Lag & { set_aside?: import('./types.js').SetAside }} of */
export function lag({ lag_events, lag_seconds, unhandled_seconds = lag_seconds, set_aside, set_aside_events = 0 }) {
  const aside = set_aside?.letters ?? set_aside_events;
  const events = [lag_events && plural(lag_events, 'event'), aside && `${plural(aside, 'event')} set aside`]
    .filter(Boolean);
  // A sample does not know the age of what is set aside.
  const age = !set_aside_events && (lag_events || unhandled_seconds) && duration(unhandled_seconds);
  return events.length ? joined(events.join(' + '), age) : 'none';
}

/** @type {(a: {name: string}, b: {name: string}) => number} */
export const byName = (a, b) => NAMES.compare(a.name, b.name);

/** @param {unknown[]} parts */
export const joined = (...parts) => parts.filter(Boolean).join(' · ');

/**
 * Returns a value without the punctuation of JSON.
 * @type {(value: unknown) => string}
 */
export function plain(value) {
  if (Array.isArray(value)) return value.map(plain).join(', ');
  if (!(value instanceof Object)) return String(value);
  return Object.entries(value).map(([name, field]) => `${name} ${plain(field)}`).join(', ');
}

/** @type {(search: string | undefined, ...texts: (string | null | undefined)[]) => boolean} */
export const matches = (search, ...texts) =>
  !search || texts.some((text) => text?.toLowerCase().includes(search.toLowerCase()));

/**
 * Returns whether a search such as `totals/3` or `segment 3` names one of these segments; undefined for other searches.
 * @type {(search: string | undefined, processor: string | null, ids: number[]) => boolean | undefined}
 */
export function matchesSegment(search, processor, ids) {
  const [, name, id] = /^(?:(.+)\/|segments? +)(\d+)$/i.exec(search?.trim() ?? '') ?? [];
  return id === undefined ? undefined : matches(name, processor) && ids.includes(Number(id));
}
