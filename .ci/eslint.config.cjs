// The rules for JavaScript. .ci/lint installs the packages, and chooses the files.

const js = require("@eslint/js");
const globals = require("globals");

const PAGES = "knot-server/front/web/static/**";

module.exports = [
  js.configs.recommended,
  { rules: { eqeqeq: ["error", "smart"], "no-var": "error", "prefer-const": "error" } },
  { files: [PAGES], languageOptions: { globals: globals.browser } },
  // Tests and benchmarks run in Node.js, and pass functions to a browser.
  { ignores: [PAGES], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
];
