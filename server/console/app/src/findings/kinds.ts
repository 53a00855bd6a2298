interface Kind {
  readonly label: string;
  readonly description: string;
  readonly color: string;
}

const known: Readonly<Record<string, Kind>> = {
  in_doubt: { label: "In doubt", description: "This consumer has claims that need to be resolved.", color: "red" },
  webhook_failed: { label: "Webhook failed", description: "Some in-doubt notifications were not delivered to the webhook.", color: "yellow" },
  window_outgrown: {
    label: "Window exceeded",
    description: "Redeliveries arrive after the redelivery window, so claims may expire too early.",
    color: "orange",
  },
  "reconcile.ran_twice": { label: "Ran twice", description: "An unprotected run and another run both took effect.", color: "red" },
  "reconcile.conflict": {
    label: "Conflict",
    description: "An unprotected run produced a result that differs from the stored one.",
    color: "red",
  },
  "reconcile.may_run_twice": {
    label: "May run twice",
    description: "An unprotected run may have taken effect, and the event may be granted again.",
    color: "orange",
  },
  "reconcile.cannot_tell": {
    label: "Undetermined",
    description: "It is unknown whether an unprotected run and the stored run are the same.",
    color: "orange",
  },
  "reconcile.unprotected_unknown": {
    label: "Unknown outcome",
    description: "An unprotected run did not report its outcome.",
    color: "yellow",
  },
};

export function kindOf(kind: string): Kind {
  const found = known[kind];
  if (found !== undefined) return found;
  const quota = /^quota\.(.+)$/.exec(kind)?.[1];
  if (quota !== undefined) return { label: "Quota", description: `The ${quota} quota is at or near its limit.`, color: "yellow" };
  return { label: kind, description: "", color: "gray" };
}
