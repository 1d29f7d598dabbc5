/** The lint rules for TypeScript and JavaScript. Paths are relative to the top of the repository. */

import js from "@eslint/js";
import { defineConfig } from "eslint/config";
import globals from "globals";
import typescript from "typescript-eslint";

const PAGE = ["node/server/src/server/page/**"];

export default defineConfig(
  js.configs.recommended,
  { files: ["**/*.{ts,mts,cts,tsx}"], extends: [typescript.configs.recommended] },
  { files: PAGE, languageOptions: { globals: globals.browser } },
  { ignores: PAGE, languageOptions: { globals: globals.node } },
);
