import { type Client } from "@connectrpc/connect";
import { describeError } from "../api/errors";
import { type ClaimFileRow, type ClaimFileService, RowAction, RowStatus } from "../gen/warifu/v1/claim_file_pb";
import { type Filter, toRequest } from "./filter";

// The server writes and reads the CSV format. The console only passes the bytes.

type Files = Client<typeof ClaimFileService>;

/** See ResolveClaimFileRequest.data. */
const partBytes = 128 * 1024;

const fileBytesMax = 256 * 1024 * 1024;

const sampleRowsMax = 5;

const attemptsMax = 10;

/** Repeats a call while the server asks for a delay, so that a long file gets past a low rate limit. */
async function paced<T>(call: () => Promise<T>): Promise<T> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await call();
    } catch (err) {
      const { retryMs } = describeError(err);
      if (retryMs === undefined || attempt === attemptsMax) throw err;
      await new Promise((resolve) => setTimeout(resolve, Math.min(retryMs, 2000)));
    }
  }
}

/** Fetches the file of all claims in doubt that match the filter. */
export async function exportClaims(files: Files, tenant: string, filter: Filter): Promise<{ text: string; claims: number }> {
  const { consumer, eventIdPrefix, attemptsMin, ageMin } = toRequest(filter);
  const request = { tenant, consumer, eventIdPrefix, attemptsMin, ...(ageMin === undefined ? {} : { ageMin }) };
  const decoder = new TextDecoder("utf-8", { ignoreBOM: true }); // keeps the byte order mark, which Excel needs
  const file = { text: "", claims: 0 };
  let pageToken = "";
  do {
    const page = await paced(() => files.exportClaimFile({ ...request, pageToken }));
    file.text += decoder.decode(page.data);
    file.claims += page.claims;
    pageToken = page.nextPageToken;
  } while (pageToken !== "");
  return file;
}

export type NamedRow = Pick<ClaimFileRow, "line" | "consumer" | "eventId" | "detail">;

/** What became of a file's rows. After a dry run, the first three count what would change. */
export interface Report {
  resolved: number;
  retried: number;
  rejected: number;
  alreadyResolved: number;
  skipped: number;
  movedOn: NamedRow[];
  invalid: NamedRow[];
  warnings: NamedRow[];
  encoding: string;
  /** Some of the rows that a dry run would apply. */
  samples: ClaimFileRow[];
}

export function changesOf(report: Report): number {
  return report.resolved + report.retried + report.rejected;
}

const counters = {
  [RowAction.UNSPECIFIED]: "skipped",
  [RowAction.RESOLVE]: "resolved",
  [RowAction.RETRY]: "retried",
  [RowAction.REJECT]: "rejected",
} as const;

/** Ranks a row by how likely it is to reveal a wrong encoding. A character that it lacks is saved as "?". */
function risk({ result }: ClaimFileRow): number {
  if (/[^\p{ASCII}]|\?/u.test(result)) return 2;
  return result === "" ? 0 : 1;
}

/** Adds a row if it is among the first of the highest risk. */
function withSample(samples: readonly ClaimFileRow[], row: ClaimFileRow): ClaimFileRow[] {
  return [...samples, row].sort((a, b) => risk(b) - risk(a)).slice(0, sampleRowsMax);
}

/** Counts a row. It also finds claims that are listed twice, which the server sees only within a part. */
function count(report: Report, row: ClaimFileRow, lines: Map<string, number>): void {
  const key = `${row.consumer} ${row.eventId}`;
  const first = lines.get(key);
  if (first === undefined) lines.set(key, row.line);
  if (row.status === RowStatus.READY && first === undefined) report.samples = withSample(report.samples, row);
  if (row.warning !== "" && first === undefined) report.warnings.push({ ...row, detail: row.warning });
  if (row.status === RowStatus.INVALID) report.invalid.push(row);
  else if (first !== undefined) report.invalid.push({ ...row, detail: `line ${first} lists the same claim; delete one of the rows` });
  else if (row.status === RowStatus.MOVED_ON) report.movedOn.push(row);
  else if (row.status === RowStatus.ALREADY_RESOLVED) report.alreadyResolved++;
  else report[counters[row.action]]++;
}

export interface FileJob {
  readonly tenant: string;
  readonly data: Uint8Array;
  readonly defaultAction: RowAction;
  readonly encoding: string;
  readonly skipSteps: boolean;
  readonly reason: string;
  readonly dryRun: boolean;
}

/** Refuses a file above the CLI's limit before it fills the browser's memory. */
export async function readFile(file: File): Promise<Uint8Array> {
  if (file.size > fileBytesMax) throw new Error(`The file is larger than the limit of ${fileBytesMax >> 20} MiB. Split it.`);
  return new Uint8Array(await file.arrayBuffer());
}

/** Passes a file to the server in parts, and reports the share that is done after each. */
export async function sendFile(files: Files, job: FileJob, progress: (share: number) => void): Promise<Report> {
  const report: Report = {
    resolved: 0,
    retried: 0,
    rejected: 0,
    alreadyResolved: 0,
    skipped: 0,
    movedOn: [],
    invalid: [],
    warnings: [],
    encoding: "",
    samples: [],
  };
  const lines = new Map<string, number>();
  let offset = 0;
  let pageToken = "";
  do {
    const end = offset + partBytes;
    const data = job.data.subarray(offset, end);
    const part = await paced(() => files.resolveClaimFile({ ...job, data, last: end >= job.data.length, pageToken }));
    report.encoding = part.encoding;
    if (part.encoding === "") throw new Error("The server is older than this console, and may misread the file. Upgrade it.");
    const invalid = part.rows.filter((row) => row.status === RowStatus.INVALID);
    // The server applies no row of a part that has an invalid one.
    if (!job.dryRun && invalid.length > 0) return { ...report, invalid };
    for (const row of part.rows) count(report, row, lines);
    offset += part.consumed;
    pageToken = part.nextPageToken;
    progress(offset / Math.max(1, job.data.length));
  } while (pageToken !== "");
  return report;
}
