/** Detects the runtime, and loads Node's modules at run time, so that bundles for other platforms omit them. */

interface Process {
  readonly release?: { readonly name?: string };
  readonly versions?: Readonly<Record<string, string | undefined>>;
  readonly getBuiltinModule?: (name: string) => unknown;
}

/** Not every platform declares these globals, so each field is optional. */
interface Globals {
  readonly process?: Process;
  readonly navigator?: { readonly userAgent?: string };
}

/** Returns undefined in a browser or a worker platform, even one that emulates Node. */
export function serverRuntime(): "node" | "bun" | "deno" | undefined {
  const { process, navigator } = globalThis as Globals; // see `Globals`
  const { release, versions } = process ?? {};
  if (versions?.["bun"] !== undefined) return "bun";
  if (versions?.["deno"] !== undefined) return "deno";
  return release?.name === "node" && (navigator === undefined || navigator.userAgent?.startsWith("Node.js") === true) ? "node" : undefined;
}

/** Returns Node's module loader, or undefined in other runtimes. */
export function builtinLoader(): ((name: string) => unknown) | undefined {
  return serverRuntime() === "node" ? (globalThis as Globals).process?.getBuiltinModule : undefined; // see `Globals`
}
