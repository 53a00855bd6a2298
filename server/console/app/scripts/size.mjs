// Fails if index.html and the assets that it references exceed the size budget.
import { readFileSync } from "node:fs";
import { gzipSync } from "node:zlib";

const firstLoadMax = 360_000; // gzipped bytes
const folder = process.argv[2];
const html = readFileSync(`${folder}/index.html`, "utf8");
const files = [...html.matchAll(/(?:src|href)="\.\/([^"]+)"/g)].map((found) => found[1]);
let sum = gzipSync(html).length;
for (const file of files) sum += gzipSync(readFileSync(`${folder}/${file}`)).length;
console.log(`first load: ${(sum / 1000).toFixed(0)} kB of ${firstLoadMax / 1000} kB, ${files.length} files`);
if (files.length < 3) throw new Error("found too few assets in index.html: check the pattern in this script");
if (sum > firstLoadMax) throw new Error("the first load is too large");
