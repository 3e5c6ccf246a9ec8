// What the scripts beside this one share: their arguments, their packages and how they report.

import { registerHooks } from "node:module";
import { pathToFileURL } from "node:url";

export const HOST = "127.0.0.1";
export const [through, beside] = process.argv.slice(2).map(Number);

const parentURL = pathToFileURL(`${process.env.CLIENT_MODULES}/`).href;
registerHooks({
  resolve: (name, context, next) => next(name, context.parentURL === import.meta.url ? { ...context, parentURL } : context),
});

// A package of the directory that the environment names.
export const load = (name) => import(name);

// Prints one line; the process ends with the first check that fails.
export function check(name, holds, seen) {
  console.log(`${holds ? "ok" : "FAIL"} ${name}${holds ? "" : `: ${JSON.stringify(seen)}`}`);
  if (!holds) process.exit(1);
}

export const same = (left, right) => JSON.stringify(left) === JSON.stringify(right);
