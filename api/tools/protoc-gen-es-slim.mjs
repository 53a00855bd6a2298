#!/usr/bin/env node
// protoc-gen-es, with descriptors that a small client can afford: of each enum they have the
// first value only, and they have no options. Messages in the binary form need no more, and
// the words of the enums are in the generated TypeScript anyway.

import { spawnSync } from "node:child_process";
import { readFileSync, writeSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { fromBinary, toBinary } from "@bufbuild/protobuf";
import { base64Decode } from "@bufbuild/protobuf/wire";
import { CodeGeneratorResponseSchema, FileDescriptorProtoSchema } from "@bufbuild/protobuf/wkt";

const generator = fileURLToPath(new URL("node_modules/.bin/protoc-gen-es", import.meta.url));
const made = spawnSync(generator, { input: readFileSync(0), maxBuffer: 1 << 28, stdio: ["pipe", "pipe", "inherit"] });
if (made.status !== 0) process.exit(made.status ?? 1);
const response = fromBinary(CodeGeneratorResponseSchema, made.stdout);
for (const file of response.file) {
  let found = 0;
  file.content = file.content?.replace(/(?<=fileDesc\()"([^"]+)"/g, (_, text) => {
    found++;
    return slim(text);
  });
  if (found !== 1) throw new Error(`${file.name}: ${found} descriptors`);
}
const bytes = toBinary(CodeGeneratorResponseSchema, response);
for (let at = 0; at < bytes.length; ) at += writeSync(1, bytes, at);

function slim(text) {
  const file = fromBinary(FileDescriptorProtoSchema, base64Decode(text));
  for (const e of file.enumType) e.value = e.value.slice(0, 1);
  for (const m of file.service.flatMap((s) => s.method)) m.options = undefined;
  file.options = undefined;
  // The names compress far better as text than as base64.
  const escape = (c) => `\\x${c.charCodeAt(0).toString(16).padStart(2, "0")}`;
  const bytes = Buffer.from(toBinary(FileDescriptorProtoSchema, file)).toString("latin1");
  return `/*@__PURE__*/ btoa("${bytes.replace(/[^\w .]/g, escape)}")`;
}
