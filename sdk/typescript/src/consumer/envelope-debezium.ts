/** Parses Debezium's JSON change events. sdk/vectors/README.md defines their IDs and digests. */

import { sha256Hex } from "../encoding/sha256.js";
import { utf8 } from "../encoding/text.js";
import type { Message } from "./broker.js";
import { canonicalPayload, joinAttributes, JsonObject, type Opened } from "./envelopes.js";

/**
 * The members of `source` that locate a change. Every change has the first. A position alone is no ID: the rows of one
 * COPY or bulk insert can share it.
 */
const logPositions: ReadonlyMap<string, readonly [string, ...string[]]> = new Map([
  ["postgresql", ["lsn", "txId"]],
  ["mysql", ["file", "pos", "row", "server_id", "gtid"]],
  ["mariadb", ["file", "pos", "row", "server_id", "gtid"]],
  ["sqlserver", ["commit_lsn", "change_lsn", "event_serial_no"]],
  ["mongodb", ["ord", "ts_ms", "lsid", "txnNumber"]],
  ["oracle", ["scn", "commit_scn", "txId", "txSeq", "rs_id", "ssn", "row_id", "redo_thread", "lcr_position"]],
]);

/** Keeps the year at four digits. */
const timeMsMax = 2 ** 46;

interface Change {
  readonly event: JsonObject;
  readonly source: JsonObject;
  readonly connector: string;
  /** The canonical record key, or "" unless it is a JSON object. */
  readonly key: string;
}

export function openDebezium(message: Message): Opened {
  const [body, event] = withoutSchema(message.body);
  const source = new JsonObject(event.json("source"));
  if (source.members.size === 0 || !event.isString("op")) {
    throw new Error(
      "the body is not a Debezium change event with source and op; " +
        "set skip for tombstones, use the JSON converter, and do not flatten events",
    );
  }
  // MongoDB looks the document up when it emits an update, so `after` can differ in a resend.
  const lookedUp = event.text("updateDescription") !== "";
  const attributes = [
    ...texts(source, ["name", "db", "schema", "table", "collection"]),
    event.text("op"),
    ...["before", "after", "updateDescription", "message"].map((name) =>
      name === "after" && lookedUp ? "" : canonical(event.json(name)),
    ),
  ];
  const [keyText, keyObject] = withoutSchema(utf8(message.key));
  const key = keyObject.members.size > 0 ? canonical(keyText) : "";
  const connector = source.text("connector") || (source.text("lsn") === "" ? "" : "postgresql");
  const ms = (event.text("op") === "r" ? event : source).text("ts_ms"); // some connectors give a snapshot no time
  return {
    id: () => changeId({ event, source, connector, key }, attributes),
    time: /^\d+$/.test(ms) && Number(ms) > 0 && Number(ms) < timeMsMax ? new Date(Number(ms)).toISOString() : "",
    attributes,
    attributesOnly: true,
    inner: { ...message, body },
  };
}

function changeId(change: Change, content: readonly string[]): string {
  const { event, source, connector, key } = change;
  const position = logPositions.get(connector);
  if (position === undefined) {
    throw new Error(`the Debezium connector ${JSON.stringify(connector)} is not supported; read the row's ID with innerId`);
  }
  const read = event.text("op") === "r";
  if (!read && source.text(position[0]) === "") throw new Error(`the change has no log position in source.${position[0]}`);
  const parts = [...content, key, ...texts(source, position), ...(read ? readTimes(change) : orderInTransaction(change))];
  return `${connector}:${sha256Hex(joinAttributes(parts))}`;
}

/**
 * The key and the snapshot's time identify a row. Without them, only the time of reading separates two snapshots, or the
 * equal rows of a table that has no primary key.
 */
function readTimes({ event, source, connector, key }: Change): string[] {
  const time = source.text("ts_ms");
  const identified = key !== "" && time !== "" && time !== "0" && connector !== "mongodb";
  return identified && source.text("snapshot") !== "incremental" ? [time] : [time, ...texts(event, ["ts_ms", "ts_us", "ts_ns"])];
}

function orderInTransaction({ event, source, connector, key }: Change): string[] {
  // PostgreSQL's total_order starts again when the connector resumes within a transaction.
  if (connector !== "mongodb") return [];
  if (key === "" && event.text("op") !== "c") {
    throw new Error("a MongoDB update or delete needs its JSON record key, which names the document");
  }
  if (source.text("lsid") === "") return [];
  const order = new JsonObject(event.json("transaction")).text("total_order");
  if (order === "") {
    throw new Error("the changes of a MongoDB transaction share one position; set provide.transaction.metadata=true");
  }
  return [order];
}

/** Whether the message is a tombstone, a heartbeat or a transaction boundary. */
export function isDebeziumMarker(message: Message): boolean {
  const [body, { members }] = withoutSchema(message.body);
  if (body.length === 0 || (body.length === 4 && new TextDecoder().decode(body) === "null")) return true;
  const isHeartbeat = members.size === 1 && members.has("ts_ms");
  return isHeartbeat || ["status", "event_count", "data_collections"].every((name) => members.has(name));
}

/** Removes the wrapper that Kafka Connect's JSON converter adds with schemas.enable. */
function withoutSchema(text: Uint8Array): [Uint8Array, JsonObject] {
  const object = new JsonObject(text);
  if (object.members.size !== 2 || !object.members.has("schema") || !object.members.has("payload")) return [text, object];
  const payload = object.json("payload");
  return [payload, new JsonObject(payload)];
}

function canonical(json: Uint8Array): string {
  return new TextDecoder().decode(canonicalPayload(json));
}

function texts(object: JsonObject, names: readonly string[]): string[] {
  return names.map((name) => object.text(name));
}
