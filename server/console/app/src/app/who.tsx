import { createContext, use } from "react";
import { type Session } from "../api/session";

/** Who has signed in, and for which tenant they look around. */
interface Who {
  readonly session: Session;
  /** The tenant to name in requests: "" with a key of a tenant, whose own it is. */
  readonly tenant: string;
  readonly signOut: () => void;
}

export const WhoContext = createContext<Who | null>(null);

export function useWho(): Who {
  const who = use(WhoContext);
  if (who === null) throw new Error("useWho needs somebody who has signed in");
  return who;
}
