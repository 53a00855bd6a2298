import { Box } from "@mantine/core";
import { type ReactNode } from "react";

export function Swatch({ color }: { readonly color: string }): ReactNode {
  return <Box aria-hidden w={9} h={9} bg={color} bdrs={2} />;
}
