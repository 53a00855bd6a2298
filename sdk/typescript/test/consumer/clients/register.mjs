// Makes worker.mjs load the packages of the folder that WARIFU_TEST_CLIENTS names: node --import ./register.mjs

import { readFileSync } from "node:fs";
import { register } from "node:module";
import { isMainThread } from "node:worker_threads";

const manifest = new URL(`${process.env.WARIFU_TEST_CLIENTS}/package.json`, import.meta.url);
const { dependencies } = JSON.parse(readFileSync(manifest, "utf8"));

export function resolve(specifier, context, next) {
  return next(specifier, Object.hasOwn(dependencies, specifier) ? { ...context, parentURL: manifest.href } : context);
}

if (isMainThread) register(import.meta.url);
