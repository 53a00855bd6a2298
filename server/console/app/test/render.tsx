import { createRouterTransport, type ConnectRouter } from "@connectrpc/connect";
import { TransportProvider } from "@connectrpc/connect-query";
import { MantineProvider } from "@mantine/core";
import { QueryClientProvider } from "@tanstack/react-query";
import { render, type RenderResult } from "@testing-library/react";
import { type ReactNode } from "react";
import { type Session } from "../src/api/session";
import { newQueryClient } from "../src/app/App";
import { SettingsProvider } from "../src/app/settings";
import { AuthContext } from "../src/app/auth-context";

export const ownerSession: Session = {
  keyId: "key-1",
  person: "",
  tenant: "acme",
  platform: false,
  scopes: ["claim", "read", "resolve", "admin:tenant"],
  consumerPrefix: "",
  role: "tenant admin",
  expiresAt: "2026-03-02T00:00:00Z",
  idleSeconds: 1800,
  version: "v1",
};

/** Renders a view for a signed-in session, against a fake server that consists of `routes`. */
export function renderWithServer(
  view: ReactNode, routes: (router: ConnectRouter) => void, session = ownerSession,
): RenderResult {
  const [client, transport] = [newQueryClient(), createRouterTransport(routes)];
  return render(view, {
    wrapper: ({ children }) => (
      <MantineProvider env="test">
        <QueryClientProvider client={client}>
          <TransportProvider transport={transport}>
            <SettingsProvider>
              <AuthContext value={{ session, tenant: "", signOut: () => undefined }}>{children}</AuthContext>
            </SettingsProvider>
          </TransportProvider>
        </QueryClientProvider>
      </MantineProvider>
    ),
  });
}
