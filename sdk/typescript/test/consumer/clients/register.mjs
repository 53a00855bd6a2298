// Makes worker.mjs load the packages of the folder that WARIFU_TEST_CLIENTS names: node --import ./register.mjs

import { readFileSync } from "node:fs";
import { registerHooks } from "node:module";

const manifest = new URL(`${process.env.WARIFU_TEST_CLIENTS}/package.json`, import.meta.url);
const { dependencies } = JSON.parse(readFileSync(manifest, "utf8"));

const isReplaced = (specifier) => Object.keys(dependencies).some((name) => `${specifier}/`.startsWith(`${name}/`));

registerHooks({
  resolve: (specifier, context, next) =>
    next(specifier, isReplaced(specifier) ? { ...context, parentURL: manifest.href } : context),
});
