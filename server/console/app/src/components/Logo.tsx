import { Group, Text } from "@mantine/core";
import { type ReactNode } from "react";

export function Logo(): ReactNode {
  return (
    <Group gap={6} wrap="nowrap" flex="none">
      <svg viewBox="0 0 32 32" width={26} height={26} aria-hidden>
        <path d="M4 4h11l-3 6 3 6-3 6 3 6H4z" fill="#1098ad" />
        <path d="M28 4H18l-3 6 3 6-3 6 3 6h10z" fill="#e8590c" />
      </svg>
      <Text fw={700}>Warifu</Text>
    </Group>
  );
}
