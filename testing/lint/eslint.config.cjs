// The recommended rules of ESLint and, for TypeScript, of typescript-eslint. `run` points NODE_PATH at these packages.
const path = require("node:path");
const js = require("@eslint/js");
const { defineConfig } = require("eslint/config");
const globals = require("globals");
const typescript = require("typescript-eslint");

/** @param {string} file */
const hasNoExtension = (file) => path.extname(file) === "";

module.exports = defineConfig(
  js.configs.recommended,
  { languageOptions: { globals: { ...globals.node, ...globals.browser, ...globals.worker } } },
  { files: ["**/*.jsx", hasNoExtension], languageOptions: { parserOptions: { ecmaFeatures: { jsx: true } } } },
  { files: ["**/*.{ts,tsx,mts,cts}"], extends: [typescript.configs.recommended] },
);
