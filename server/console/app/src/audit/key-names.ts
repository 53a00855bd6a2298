import { createClient } from "@connectrpc/connect";
import { useTransport } from "@connectrpc/connect-query";
import { useQuery } from "@tanstack/react-query";
import { useAuth } from "../app/auth-context";
import { TenantAdminService } from "../gen/warifu/v1/admin_pb";

/** Maps each API key ID to the key's note, which serves as its name. */
export type KeyNames = ReadonlyMap<string, string>;

const pagesMax = 10;
const none: KeyNames = new Map();

/** Loads API key names for the audit log, up to 5,000 per owner (a tenant or the platform). Other keys are shown by ID. */
export function useKeyNames(): KeyNames {
  const { session, tenant } = useAuth();
  const admin = createClient(TenantAdminService, useTransport());
  // A tenant's audit log can also name platform admin keys (owner ""). Only a platform admin may list those.
  const owners = session.platform && tenant !== "" ? [tenant, ""] : [tenant];
  const { data } = useQuery({
    queryKey: ["key names", owners],
    queryFn: async ({ signal }) => {
      const names = new Map<string, string>();
      for (const owner of owners) {
        let pageToken = "";
        for (let pages = 0; pages < pagesMax; pages++) {
          const page = await admin.listKeys({ tenant: owner, pageSize: 500, pageToken }, { signal });
          for (const key of page.keys) names.set(key.id, key.note);
          pageToken = page.nextPageToken;
          if (pageToken === "") break;
        }
      }
      return names;
    },
  });
  return data ?? none;
}

/** Returns the key name for an audit actor of the form "KEY_ID" or "KEY_ID (person)". Empty if unknown. */
export function keyNameOf(names: KeyNames, actor: string): string {
  return names.get(actor.split(" ", 1)[0] ?? "") ?? "";
}
