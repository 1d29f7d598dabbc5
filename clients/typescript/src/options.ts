/** The check of options, whose types JavaScript does not enforce. */

/** The most warnings that a process prints. */
const WARNINGS_MAX = 100;
const warned = new Set<string>();

/** Warns, once for each, about the properties that are ignored. `what` names such a property in the warning. */
export function checkKnown(what: string, given: object, known: readonly string[]): void {
  for (const [name, value] of Object.entries(given)) {
    if (value === undefined || known.includes(name)) continue;
    const warning = `\`${name}\` is not ${what}, and is ignored: use ${known.join(", ")}`;
    if (warned.has(warning) || warned.size >= WARNINGS_MAX) continue;
    warned.add(warning);
    process.emitWarning(warning, "EvenerWarning");
  }
}
