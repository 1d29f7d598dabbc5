// The last step of the build. It turns the program of the relay's thread and its imports into one string, which a
// bundler can neither omit nor rewrite.

import { readFileSync, writeFileSync } from "node:fs";

/**
 * Returns a `data:` URL with a compiled module, in which each relative import is such a URL too.
 * @param {URL} file
 * @returns {string}
 */
function embedded(file) {
  const inline = (/** @type {string} */ path) => embedded(new URL(path, file));
  const source = readFileSync(file, "utf8").replace(/(?<=^import .* from ")\.[^"]+/gm, inline);
  return `data:text/javascript;base64,${Buffer.from(source).toString("base64")}`;
}

const folder = new URL("dist/worker/", import.meta.url);
const url = embedded(new URL("relay-thread.js", folder));
writeFileSync(new URL("relay-source.js", folder), `export const RELAY_SOURCE = "${url}";\n`);
