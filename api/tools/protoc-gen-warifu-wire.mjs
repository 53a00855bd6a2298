#!/usr/bin/env node
// The TypeScript client's own codec: for each message its shape and straight code that reads
// and writes it by way of src/encoding/protobuf.ts. It rejects features that our messages do not use.

import { readFileSync, writeSync } from "node:fs";
import { create, createFileRegistry, fromBinary, ScalarType, toBinary } from "@bufbuild/protobuf";
import {
  CodeGeneratorRequestSchema, CodeGeneratorResponse_Feature, CodeGeneratorResponse_FileSchema, CodeGeneratorResponseSchema, FileDescriptorSetSchema,
} from "@bufbuild/protobuf/wkt";

const request = fromBinary(CodeGeneratorRequestSchema, readFileSync(0));
const registry = createFileRegistry(create(FileDescriptorSetSchema, { file: request.protoFile }));
const response = create(CodeGeneratorResponseSchema, {
  supportedFeatures: BigInt(CodeGeneratorResponse_Feature.PROTO3_OPTIONAL),
  file: request.fileToGenerate.map((name) => {
    const content = `${fileOf(registry.getFile(name)).join("\n")}\n`;
    return create(CodeGeneratorResponse_FileSchema, { name: name.replace(/\.proto$/, "_wire.ts"), content });
  }),
});
const bytes = toBinary(CodeGeneratorResponseSchema, response);
for (let at = 0; at < bytes.length; ) at += writeSync(1, bytes, at);

function fileOf(file) {
  const asked = new Set();
  for (const m of file.services.flatMap((s) => s.methods)) reach(m.input, asked);
  const own = file.name.split("/").pop();
  const body = [...file.messages.flatMap((m) => messageOf(m, asked.has(m))), ...file.services.flatMap(serviceOf)];
  const used = (name) => body.some((line) => new RegExp(`\\b${name}\\b`).test(line));
  const wire = ["Reader", "Writer"].filter(used);
  const imports = [`import type { ${wire.join(", ")} } from "../../../encoding/protobuf.js";`];
  if (used("Span")) imports.unshift('import type { Span } from "../../../encoding/time.js";');
  for (const other of file.dependencies.filter((d) => !d.name.startsWith("google/"))) {
    const names = other.messages.flatMap((m) => [`read${m.name}`, `type ${m.name}`]).filter((name) => used(name.replace("type ", "")));
    imports.push(`import { ${names.join(", ")} } from "./${other.name.split("/").pop()}_wire.js";`);
  }
  const enums = file.enums.map((e) => e.name).filter(used);
  if (enums.length > 0) imports.push(`import type { ${enums.join(", ")} } from "./${own}_pb.js";`);
  return [`// Made by api/tools/protoc-gen-warifu-wire.mjs of ${file.name}.proto. Do not edit.`, "", ...imports, ...body, ...file.enums.flatMap(namesOf)];
}

/** An enum's names by number, without UNSPECIFIED. A bundle inlines an enum's constants, and needs only this list. */
function namesOf(e) {
  if (e.values.some((value, i) => value.number !== i)) throw new Error(`${e}: the numbers have a gap`);
  const names = e.values.slice(1).map((value) => `"${value.localName}"`);
  const type = `readonly (${names.join(" | ")} | undefined)[]`;
  return ["", `export const ${e.name[0].toLowerCase()}${e.name.slice(1)}Names: ${type} = [undefined, ${names.join(", ")}];`];
}

function isSpan(message) {
  return message.typeName === "google.protobuf.Duration" || message.typeName === "google.protobuf.Timestamp";
}

/** What belongs to one field: its type, what it is when nothing is said, its wire type, and how it is read and written. */
function kindOf(f) {
  if (f.fieldKind === "map") {
    if (f.mapKey !== ScalarType.STRING || f.scalar !== ScalarType.STRING) throw new Error(`${f}: a map of other things`);
    return { type: "Record<string, string>", none: "{}", wire: 2 };
  }
  const one = singleOf(f);
  if (f.fieldKind === "list" && f.message === undefined && f.scalar !== ScalarType.STRING) throw new Error(`${f}: a list of other things`);
  return f.fieldKind === "list" ? { ...one, type: `readonly ${one.type}[]`, none: "[]" } : one;
}

function singleOf(f) {
  if (f.message && isSpan(f.message)) {
    return { type: "Span", none: "undefined", wire: 2, read: (old) => `r.span(r.until(end)${old ? `, ${old}` : ""})`, write: (tag, v) => `w.span(${tag}, ${v});` };
  }
  if (f.message) {
    const { name } = f.message;
    const write = (tag, v) => `{ const at = w.begin(${tag}); write${name}(w, ${v}); w.end(at); }`;
    return { type: name, none: "undefined", wire: 2, read: (old) => `read${name}(r, r.until(end)${old ? `, ${old}` : ""})`, write };
  }
  const scalar = (type, none, wire, read, method) => ({ type, none, wire, read: () => read, write: (tag, v) => `w.${method}(${tag}, ${v});` });
  if (f.enum) return { ...scalar(f.enum.name, "0", 0, "r.int()", "int") };
  switch (f.scalar) {
    case ScalarType.STRING:
      return scalar("string", '""', 2, "r.text(end)", "text");
    case ScalarType.BYTES:
      return scalar("Uint8Array", "new Uint8Array()", 2, "r.bytes(r.until(end))", "bytes");
    case ScalarType.BOOL:
      return scalar("boolean", "false", 0, "r.flag()", "flag");
    case ScalarType.UINT32:
      return scalar("number", "0", 0, "r.uint()", "int");
    case ScalarType.INT64:
      return scalar("bigint", "0n", 0, "r.big()", "big");
    default:
      throw new Error(`${f}: a type that is not written here`);
  }
}

/** Notes a message and all that it is made of. */
function reach(message, found) {
  if (found.has(message)) return;
  found.add(message);
  for (const f of message.fields) if (f.message) reach(f.message, found);
}

/** Replies are not written. */
function messageOf(m, asked) {
  return ["", ...shapeOf(m), ...(asked ? ["", ...writerOf(m)] : []), "", ...readerOf(m)];
}

/** Its presence says something: the field is left out where it says nothing. */
function optional(f) {
  return f.fieldKind === "message" || f.proto.proto3Optional;
}

/** Fields outside of any oneof but those that "optional" makes. */
function plain(m) {
  return m.fields.filter((f) => f.oneof === undefined);
}

function shapeOf(m) {
  const lines = plain(m).map((f) => `  ${f.localName}${optional(f) ? "?" : ""}: ${kindOf(f).type}${optional(f) ? " | undefined" : ""};`);
  for (const o of m.oneofs) {
    const cases = o.fields.map((f) => `{ readonly case: "${f.localName}"; readonly value: ${kindOf(f).type} }`);
    lines.push(`  ${o.localName}: ${cases.join(" | ")} | { readonly case?: undefined; readonly value?: undefined };`);
  }
  return [`export interface ${m.name} {`, ...lines, "}"];
}

function tagOf(f) {
  return f.number * 8 + kindOf(f).wire;
}

function writerOf(m) {
  if (m.oneofs.length > 0) throw new Error(`${m}: a oneof in a request`);
  // What is left out is the default: requests are made for every call.
  const lines = plain(m).map((f) => {
    const v = `m.${f.localName}`;
    const k = singleOrMap(f);
    if (f.fieldKind === "map") {
      return `  for (const [key, value] of Object.entries(${v} ?? {})) { const at = w.begin(${tagOf(f)}); w.text(10, key, true); w.text(18, value, true); w.end(at); }`;
    }
    if (f.fieldKind === "list") return `  for (const one of ${v} ?? []) ${f.scalar === undefined ? k.write(tagOf(f), "one") : `w.text(${tagOf(f)}, one, true);`}`;
    if (optional(f) && f.fieldKind !== "message") throw new Error(`${f}: not for a request`);
    // The writer's methods skip an undefined value.
    return f.message && !isSpan(f.message) ? `  if (${v} !== undefined) ${k.write(tagOf(f), v)}` : `  ${k.write(tagOf(f), v)}`;
  });
  return [`export function write${m.name}(w: Writer, m: Partial<${m.name}>): void {`, ...lines, "}"];
}

function singleOrMap(f) {
  return f.fieldKind === "map" ? {} : singleOf(f);
}

function readerOf(m) {
  const made = [];
  const cases = [];
  for (const f of m.fields) {
    const k = kindOf(f);
    let act;
    if (f.fieldKind === "map") act = `r.entry(r.until(end), m.${f.localName})`;
    else if (f.fieldKind === "list") act = `(m.${f.localName} as ${singleOf(f).type}[]).push(${singleOf(f).read()})`;
    else if (f.oneof !== undefined) {
      const o = f.oneof.localName;
      act = `m.${o} = { case: "${f.localName}", value: ${k.read(`m.${o}.case === "${f.localName}" ? m.${o}.value : undefined`)} }`;
    } else act = `m.${f.localName} = ${k.read(f.message ? `m.${f.localName}` : undefined)}`;
    cases.push(`      case ${tagOf(f)}: ${act}; break;`);
    if (f.oneof === undefined && !optional(f)) made.push(`${f.localName}: ${k.none}`);
  }
  for (const o of m.oneofs) made.push(`${o.localName}: {}`);
  // Half a message may come twice: the second adds to the first.
  return [
    `export function read${m.name}(r: Reader, end: number, from?: ${m.name}): ${m.name} {`,
    `  const m: ${m.name} = from ?? { ${made.join(", ")} };`,
    "  while (r.more(end)) {",
    "    const tag = r.uint();",
    "    switch (tag) {",
    ...cases,
    "      default: r.skip(tag, end);",
    "    }",
    "  }",
    "  return m;",
    "}",
  ];
}

function serviceOf(s) {
  // The SDK sends every completion with BatchComplete.
  const lines = s.methods.filter((m) => m.name !== "Complete").map((m) => `  ${m.localName}: { name: "${m.name}", write: write${m.input.name}, read: read${m.output.name} },`);
  return ["", `export const service = "${s.typeName}";`, "", "export const methods = {", ...lines, "} as const;"];
}
