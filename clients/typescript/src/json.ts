/** JSON with numbers that a `number` cannot hold. */

import { randomUUID } from "node:crypto";
import { isDeepStrictEqual } from "node:util";

const NUMBER = /^-?(0|[1-9]\d*)(\.\d+)?([eE][+-]?\d+)?$/;
/** Any number with at most 15 digits and a small exponent survives as a `number`. */
const LONG_NUMBER = /[\d.]{16}|\d[eE][+-]?\d{3}/;
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;
/** Begins the strings that stand in for numbers. Node.js 20 has neither `JSON.rawJSON` nor the source in revivers. */
const MARK = randomUUID();
const MARKED = new RegExp(`"${MARK}([^"]*)"`, "g");

/** A JSON number with all its digits, such as `new ExactNumber("0.12345678901234567890")`. */
export class ExactNumber {
  constructor(readonly text: string) {
    if (typeof text !== "string" || !NUMBER.test(text)) {
      throw new TypeError(`an ExactNumber needs a string with a JSON number, such as "1.50", not ${String(text)}`);
    }
  }

  toString(): string {
    return this.text;
  }

  /** Makes `JSON.stringify` write a string. The client writes a number. */
  toJSON(): string {
    return this.text;
  }
}

/** Reads a JSON text. */
export type Parse = (text: string) => unknown;

/** Reads integers beyond ±(2^53 - 1) as `bigint`, and other numbers that would be rounded as `ExactNumber`. */
export const parseExactly: Parse = (text) => {
  if (!LONG_NUMBER.test(text)) return JSON.parse(text);
  const marked = text.replace(STRING_OR_NUMBER, (it) => (it[0] === '"' || survives(it) ? it : `"${MARK}${it}"`));
  return JSON.parse(marked, (_, value) => {
    if (typeof value !== "string" || !value.startsWith(MARK)) return value;
    const number = value.slice(MARK.length);
    return isInteger(number) ? BigInt(number) : new ExactNumber(number);
  });
};

/** Writes JSON as `JSON.stringify` does, and a `bigint` or an `ExactNumber` as a number. */
export function stringify(value: unknown): string {
  let isMarked = false;
  const text = JSON.stringify(value, function (this: Record<string, unknown>, key, converted) {
    const type = typeof converted;
    const isExact = type === "bigint" || (type === "string" && this[key] instanceof ExactNumber);
    isMarked ||= isExact;
    return isExact ? MARK + converted : converted;
  });
  return isMarked ? text.replace(MARKED, "$1") : text;
}

/** Writes a value. If it is unchanged, that is the text from which it was read, so that no digit is lost. */
export function rewrite(value: unknown, original?: string): string {
  const text = stringify(value);
  if (original === undefined || original === text) return text;
  const isUnchanged = [JSON.parse, parseExactly].some((parse) => isDeepStrictEqual(parse(original), value));
  return isUnchanged ? original : text;
}

function isInteger(number: string): boolean {
  return !/[.eE]/.test(number);
}

/** Returns whether a `number` that is read from this text is written with the same value. */
function survives(text: string): boolean {
  const number = Number(text);
  if (isInteger(text)) return Number.isSafeInteger(number);
  return Number.isFinite(number) && significantDigits(text) === significantDigits(String(number));
}

function significantDigits(number: string): string {
  return /[1-9](?:\d*[1-9])?/.exec(number.replace(/[eE].*|\./g, ""))?.[0] ?? "";
}
