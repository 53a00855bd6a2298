import { createClient } from "@connectrpc/connect";
import { useTransport } from "@connectrpc/connect-query";
import { Button, Group, Stack, Text } from "@mantine/core";
import { useMutation } from "@tanstack/react-query";
import { Download, Upload } from "lucide-react";
import { useState, type ReactNode } from "react";
import { hasScope } from "../api/session";
import { useAuth } from "../app/auth-context";
import { downloadFile } from "../app/download";
import { ErrorAlert } from "../components/ErrorAlert";
import { formatCount } from "../format/numbers-and-bytes";
import { ClaimFileService } from "../gen/warifu/v1/claim_file_pb";
import { exportClaims } from "./claim-file";
import { type Filter } from "./filter";
import { ResolveFileDialog } from "./ResolveFileDialog";

interface FileActionsProps {
  /** Undefined if the list shows claims that the export cannot select. */
  readonly filter: Filter | undefined;
  readonly done: () => void;
}

const exportIcon = <Download size={14} />;

/** Exports the claims in doubt that match the filter, and resolves claims from such a file. */
export function FileActions({ filter, done }: FileActionsProps): ReactNode {
  const { tenant, session } = useAuth();
  const files = createClient(ClaimFileService, useTransport());
  const [resolving, setResolving] = useState(false);
  const exported = useMutation({
    mutationFn: async (matching: Filter) => {
      const { text, claims } = await exportClaims(files, tenant, matching);
      if (claims > 0) downloadFile(`in-doubt-${tenant || session.tenant}.csv`, "text/csv", text);
      return claims > 0 ? `Claims exported: ${formatCount(claims)}.` : "No claim in doubt matches, so nothing was exported.";
    },
  });
  const close = (): void => {
    setResolving(false);
    done();
  };
  const look = { size: "xs", variant: "default" } as const;
  return (
    <Stack gap="xs">
      <Group gap="xs">
        {filter !== undefined && (
          <Button {...look} leftSection={exportIcon} loading={exported.isPending} onClick={() => exported.mutate(filter)}>
            Export all that match
          </Button>
        )}
        {hasScope(session, "resolve") && (
          <Button {...look} leftSection={<Upload size={14} />} onClick={() => setResolving(true)}>
            Resolve from a file…
          </Button>
        )}
        <Text size="sm" aria-live="polite">
          {exported.data}
        </Text>
      </Group>
      {exported.error !== null && <ErrorAlert error={exported.error} />}
      {resolving && <ResolveFileDialog close={close} />}
    </Stack>
  );
}
