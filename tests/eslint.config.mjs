// The recommended rules of eslint and typescript-eslint. `cargo xtask lint` installs them under .tools.
import { createRequire } from "node:module";

const require = createRequire(new URL("../.tools/eslint/", import.meta.url));
const globals = require("globals");

const OLDER_THAN_THIS_CHECK = [
  "crates/http-api/src/dashboard/dashboard.js",
  "tests/clients/{ioredis,node_redis}.mjs",
  "tests/dashboard/check.mjs",
  "tests/frameworks/{bullmq,checks,sessions}.mjs",
];

export default [
  { ignores: [".tools", "**/target", "integrations/nextjs/dist", ...OLDER_THAN_THIS_CHECK] },
  require("@eslint/js").configs.recommended,
  ...require("typescript-eslint").configs.recommended.map((config) => ({
    ...config,
    // Its parser also reads the JSX of the test applications.
    files: ["**/*.{ts,mts}", "integrations/nextjs/tests/apps/**/*.js"],
  })),
  { files: ["{tests,integrations}/**/*.{js,mjs}"], languageOptions: { globals: globals.nodeBuiltin } },
  { files: ["**/{dashboard,manual,theme}/**/*.{js,mjs}"], languageOptions: { globals: globals.browser } },
];
