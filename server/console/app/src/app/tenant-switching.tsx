import { Anchor, Badge, Button, Card, Center, Menu, Select, Stack, Text, Title } from "@mantine/core";
import { useSearch } from "@tanstack/react-router";
import { type ReactNode } from "react";
import { type Session } from "../api/session";
import { activeSession, currentPage, tenantsOf, tenantUrl } from "./active-session";
import { useAuth } from "./auth-context";
import { navItemsFor } from "./navigation";

/** Shows the tab's tenant, and lets a member of several teams open another. */
export function TenantSwitcher(): ReactNode {
  const { session } = useAuth();
  const { as } = useSearch({ from: "__root__" });
  const tenants = tenantsOf(session);
  if (tenants.length < 2) {
    return (
      <Badge variant="default" size="lg" fw={500} fz="xs" title="Tenant">
        {session.tenant}
      </Badge>
    );
  }
  const open = (tenant: string | null): void => {
    if (tenant === null || tenant === session.tenant) return;
    const there = activeSession(session, { tenant });
    const stays = there !== null && navItemsFor(there).some((item) => item.path === `/${currentPage()}`);
    window.location.assign(tenantUrl(tenant, stays ? currentPage() : "", as));
  };
  return (
    <Select size="xs" w={{ base: 130, xs: 170 }} aria-label="Tenant" searchable data={tenants} value={session.tenant} onChange={open} />
  );
}

/** Lets a platform admin whose group is bound to the selected tenant use that binding, and return. */
export function MemberToggle(): ReactNode {
  const { session, tenant } = useAuth();
  const { as } = useSearch({ from: "__root__" });
  if (as === "member" && session.member === true) {
    return (
      <Menu.Item component="a" href={tenantUrl(session.tenant)}>
        Act as a platform admin
      </Menu.Item>
    );
  }
  if (!session.platform) return null;
  return session.memberships
    ?.filter((m) => tenant === "" || m.tenant === tenant)
    .map((m) => (
      <Menu.Item key={m.tenant} component="a" href={tenantUrl(m.tenant, "", "member")}>
        Act as a member of {m.tenant}
      </Menu.Item>
    ));
}

/** Replaces the console if the URL names a tenant that the person may not open. It never opens another unasked. */
export function NoAccess({ session, signOut }: { readonly session: Session; readonly signOut: () => void }): ReactNode {
  return (
    <Center mih="100vh" p="md" component="main">
      <Card w={420} maw="100%" padding="xl" shadow="sm">
        <Stack>
          <Title order={1} size="h3">
            No access to this tenant
          </Title>
          <Text size="sm">You are signed in as {session.name ?? session.person}. If you have just joined a group, sign in again.</Text>
          {(session.platform ? [""] : tenantsOf(session)).map((tenant) => (
            <Anchor key={tenant} href={tenantUrl(tenant)}>
              Open {tenant === "" ? "the platform" : tenant}
            </Anchor>
          ))}
          <Button variant="default" onClick={signOut}>
            Sign out
          </Button>
        </Stack>
      </Card>
    </Center>
  );
}
