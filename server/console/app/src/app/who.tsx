import { createContext, use } from "react";
import { type Session } from "../api/session";

/** Who has signed in, and for which tenant they look around. */
interface Auth {
  readonly session: Session;
  /** The tenant to name in requests: "" with a key of a tenant, whose own it is. */
  readonly tenant: string;
  readonly signOut: () => void;
}

export const AuthContext = createContext<Auth | null>(null);

export function useAuth(): Auth {
  const auth = use(AuthContext);
  if (auth === null) throw new Error("useAuth needs an AuthContext provider");
  return auth;
}
