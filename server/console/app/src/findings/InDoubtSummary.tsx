import { timestampFromDate } from "@bufbuild/protobuf/wkt";
import { Text } from "@mantine/core";
import { type ReactNode } from "react";
import { TimeAgo } from "../components/formatted-text";
import { formatCount } from "../format/numbers-and-bytes";
import { type Finding, FindingState } from "../gen/warifu/v1/admin_pb";
import { waitingClaims } from "./in-doubt";

/** Says how many claims an in-doubt finding stands for, and how it closes. */
export function InDoubtSummary({ finding, now }: { readonly finding: Finding; readonly now: number }): ReactNode {
  if (finding.state === FindingState.RESOLVED) return <Text size="sm">This finding reopens when the consumer has a claim in doubt.</Text>;
  const waiting = waitingClaims(finding.details);
  return (
    <Text size="sm">
      {waiting === undefined ? "Claims are" : waiting.count === 1 ? "1 claim is" : `${formatCount(waiting.count)} claims are`} in doubt
      {waiting?.oldest !== undefined && (
        <>
          , the oldest from <TimeAgo at={timestampFromDate(waiting.oldest)} now={now} />
        </>
      )}
      . This finding closes when the last one is resolved.
    </Text>
  );
}
