import { useInfiniteQuery } from "@connectrpc/connect-query";
import { Select } from "@mantine/core";
import { useNavigate } from "@tanstack/react-router";
import { type ReactNode } from "react";
import { PlatformAdminService, TenantState } from "../gen/warifu/v1/platform_pb";
import { useAuth } from "../app/auth-context";
import { useAutoPaging } from "../app/useAutoPaging";

/** The dropdown lists at most this many tenants. Typing searches all of them. */
const maxOptions = 500;

/** Lets a platform admin select the tenant to view. The selection is stored in the URL. */
export function TenantPicker({ label = "Tenant" }: { readonly label?: string }): ReactNode {
  const { tenant } = useAuth();
  const navigate = useNavigate();
  const query = useInfiniteQuery(
    PlatformAdminService.method.listTenants,
    { pageSize: 500, pageToken: "" },
    { pageParamKey: "pageToken", getNextPageParam: (page) => page.nextPageToken || undefined },
  );
  useAutoPaging(query, true);
  const names =
    query.data?.pages.flatMap((page) => page.tenants.filter((t) => t.state !== TenantState.DELETED).map((t) => t.name)) ?? [];
  return (
    <Select
      size="xs"
      w={{ base: 130, xs: 170 }}
      aria-label={label}
      placeholder={query.error === null ? "Select tenant" : "Unavailable"}
      searchable
      clearable
      clearButtonProps={{ "aria-label": "Clear tenant", size: "md" }}
      limit={maxOptions}
      data={tenant !== "" && !names.includes(tenant) ? [tenant, ...names] : names}
      value={tenant === "" ? null : tenant}
      onChange={(name) => void navigate({ to: ".", search: (old) => ({ ...old, tenant: name ?? undefined }) })}
    />
  );
}
