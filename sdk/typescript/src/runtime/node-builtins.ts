/** Loads Node's modules at run time, so that bundles for other platforms omit them. */

interface Process {
  readonly release?: { readonly name?: string };
  readonly versions?: Readonly<Record<string, string | undefined>>;
  readonly getBuiltinModule?: (name: string) => unknown;
}

/** Returns Node's module loader, or undefined in other runtimes, including those that emulate Node. */
export function builtinLoader(): ((name: string) => unknown) | undefined {
  // Not every platform declares these globals, so each field is optional.
  const { process, navigator } = globalThis as { process?: Process; navigator?: { userAgent?: string } };
  const { release, versions } = process ?? {};
  if (release?.name !== "node" || versions?.["bun"] !== undefined || versions?.["deno"] !== undefined) return undefined;
  if (navigator !== undefined && navigator.userAgent?.startsWith("Node.js") !== true) return undefined; // a worker or browser
  return process?.getBuiltinModule;
}
