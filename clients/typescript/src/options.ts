/** The check of options, whose types JavaScript does not enforce. */

/** Throws if an object has a property that would be ignored. `what` names such a property in the error. */
export function checkKnown(what: string, given: object, known: readonly string[]): void {
  const unknown = Object.entries(given).find(([name, value]) => value !== undefined && !known.includes(name));
  if (unknown) throw new TypeError(`\`${unknown[0]}\` is not ${what}: use ${known.join(", ")}`);
}
