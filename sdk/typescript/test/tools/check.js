// Runs the compiler and ESLint on the project in the current directory. They share one TypeScript program, because
// resolving the types is most of the work of each. The console uses this script too, with its own packages.

import { createRequire } from "node:module";
import { resolve } from "node:path";
import process from "node:process";

const require = createRequire(resolve("package.json"));
const ts = require("typescript");
const { ESLint } = require("eslint");

const format = { getCurrentDirectory: process.cwd, getCanonicalFileName: (name) => name, getNewLine: () => "\n" };
const config = ts.getParsedCommandLineOfConfigFile(resolve("tsconfig.json"), {}, {
  ...ts.sys,
  onUnRecoverableConfigFileDiagnostic: (diagnostic) => { throw new Error(ts.formatDiagnostic(diagnostic, format)); },
});
const { fileNames, options, errors } = config;
const program = ts.createProgram({ rootNames: fileNames, options, configFileParsingDiagnostics: errors });
const typeErrors = ts.getPreEmitDiagnostics(program);
process.stdout.write(ts.formatDiagnostics(typeErrors, format));

const eslint = new ESLint({
  overrideConfig: { files: ["**/*.{ts,tsx}"], languageOptions: { parserOptions: { projectService: false, programs: [program] } } },
});
const results = await eslint.lintFiles(".");
process.stdout.write(await (await eslint.loadFormatter()).format(results));

if (typeErrors.length > 0 || results.some(({ messages }) => messages.length > 0)) process.exitCode = 1;
