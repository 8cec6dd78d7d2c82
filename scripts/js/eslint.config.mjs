import js from "@eslint/js";
import globals from "globals";

export default [
  js.configs.recommended,
  { languageOptions: { globals: globals.browser } },
  // Tests run in Node.js and pass functions to a browser page.
  { files: ["**/testdata/**", "**/*.test.*"], languageOptions: { globals: globals.node } },
];
