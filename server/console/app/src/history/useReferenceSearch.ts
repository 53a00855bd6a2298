import { type Client, createClient } from "@connectrpc/connect";
import { useTransport } from "@connectrpc/connect-query";
import { useQuery, type UseQueryResult } from "@tanstack/react-query";
import { useAuth } from "../app/auth-context";
import { ClaimAdminService } from "../gen/warifu/v1/admin_pb";
import { type ClaimRecord } from "../gen/warifu/v1/claim_pb";

const pagesMax = 20;
const matchesMax = 20;

interface ReferenceQuery {
  readonly tenant: string;
  readonly reference: string;
  /** Empty for all consumers. */
  readonly consumer: string;
}

interface ReferenceMatches {
  readonly claims: readonly ClaimRecord[];
  /** Why more claims may have the reference. */
  readonly incomplete?: string;
}

async function load(
  client: Client<typeof ClaimAdminService>,
  query: ReferenceQuery,
  signal: AbortSignal,
): Promise<ReferenceMatches> {
  const claims: ClaimRecord[] = [];
  let pageToken = "";
  for (let pages = 0; pages < pagesMax && claims.length < matchesMax; pages++) {
    const page = await client.listClaims({ ...query, pageToken, pageSize: matchesMax - claims.length }, { signal });
    claims.push(...page.claims);
    pageToken = page.nextPageToken;
    if (pageToken === "") return { claims };
  }
  return { claims, incomplete: "To search them all, run warifu claims list --reference." };
}

/** Finds unfinished claims by reference. It does not poll, because each search reads the tenant's unfinished claims. */
export function useReferenceSearch(reference: string, consumer: string): UseQueryResult<ReferenceMatches> {
  const query = { tenant: useAuth().tenant, reference, consumer };
  const client = createClient(ClaimAdminService, useTransport());
  return useQuery({ queryKey: ["claims by reference", query], queryFn: ({ signal }) => load(client, query, signal) });
}
