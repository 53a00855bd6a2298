/**
 * Features that require Node: a file journal, a key file and an HTTP/2 transport.
 *
 * @packageDocumentation
 */

export { fileJournal } from "./node/journal.js";
export { keyFile } from "./node/key-file.js";
export { http2Transport } from "./node/http2.js";
export type { HTTP2Options } from "./node/http2.js";
