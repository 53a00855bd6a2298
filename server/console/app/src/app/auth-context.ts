import { createContext, use } from "react";
import { type Session } from "../api/session";

interface Auth {
  readonly session: Session;
  /** The tenant that a platform admin selected, to send in requests. Empty for a tenant key, which implies its tenant. */
  readonly tenant: string;
  readonly signOut: () => void;
}

export const AuthContext = createContext<Auth | null>(null);

export function useAuth(): Auth {
  const auth = use(AuthContext);
  if (auth === null) throw new Error("useAuth needs an AuthContext provider");
  return auth;
}
