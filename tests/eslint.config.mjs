// eslint's recommended rules. `cargo xtask ci` installs them under .tools, and names the files to check.
import { createRequire } from "node:module";

const require = createRequire(new URL("../.tools/eslint/", import.meta.url));

export default [require("@eslint/js").configs.recommended, { languageOptions: { globals: { URL: "readonly" } } }];
