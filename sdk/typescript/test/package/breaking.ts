/**
 * Finds changes to a module's types that break code written against its released version.
 *
 * The compiler's own assignability is not enough: it accepts a removed optional property, checks
 * method parameters in either direction, and rejects any two copies of a class with private fields.
 */

import ts from "typescript";

/** Who creates values of a type: the caller ("in") or the SDK ("out"). */
type Flow = "in" | "out";

const reverse = { in: "out", out: "in" } as const;

/** Returns one line for each breaking change. Each pair holds the released and the current file of an entry point. */
export function breakingChanges(program: ts.Program, entries: ReadonlyMap<string, readonly [string, string]>): string[] {
  const comparison = new Comparison(program.getTypeChecker());
  const found: string[] = [];
  const types: (readonly [string, ts.Type, ts.Type])[] = [];
  for (const [entry, [releasedFile, currentFile]] of entries) {
    const [released, current] = [exportsOf(program, releasedFile), exportsOf(program, currentFile)];
    for (const [name, was] of released.values) {
      const is = current.values.get(name);
      found.push(...below(`${entry} ${name}`, is === undefined ? [": the value was removed"] : comparison.types(was, is, "out")));
    }
    for (const [name, was] of released.types) {
      const is = current.types.get(name);
      if (is === undefined) found.push(`${entry} ${name}: the type was removed`);
      else types.push([`${entry} ${name}`, was, is]);
    }
  }
  // The values show which way a type flows. One that no value mentions must hold in both directions.
  const flows = types.map(([, was]) => comparison.flowsOf(was));
  for (const [i, [path, was, is]] of types.entries()) {
    for (const flow of flows[i]!) found.push(...below(path, comparison.types(was, is, flow)));
  }
  return [...new Set(found)];
}

/** The exports of a file by name. A class is both a value and a type, unless it is exported with `export type`. */
export function exportsOf(program: ts.Program, file: string): Record<"values" | "types", Map<string, ts.Type>> {
  const checker = program.getTypeChecker();
  const source = program.getSourceFile(file);
  const module = source && checker.getSymbolAtLocation(source);
  if (module === undefined) throw new Error(`${file} is not a module`);
  const resolved = (s: ts.Symbol): ts.Symbol => (s.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(s) : s);
  const types = checker.getExportsOfModule(module).filter((s) => resolved(s).flags & ts.SymbolFlags.Type);
  return {
    values: new Map(checker.getTypeOfSymbol(module).getProperties().map((s) => [s.name, checker.getTypeOfSymbol(s)])),
    types: new Map(types.map((s) => [s.name, checker.getDeclaredTypeOfSymbol(resolved(s))])),
  };
}

function below(path: string, changes: readonly string[]): string[] {
  return changes.map((change) => path + change);
}

/** Compares a released type (`was`) with its current form (`is`). Changes are reported as "<path>: <what>". */
class Comparison {
  readonly #results = { in: new Map<ts.Type, Map<ts.Type, string[]>>(), out: new Map<ts.Type, Map<ts.Type, string[]>>() };

  constructor(private readonly checker: ts.TypeChecker) {}

  /** The directions in which a released type was compared so far, or both. */
  flowsOf(was: ts.Type): readonly Flow[] {
    const both = ["in", "out"] as const;
    const seen = both.filter((flow) => this.#results[flow].has(was));
    return seen.length > 0 ? seen : both;
  }

  types(was: ts.Type, is: ts.Type, flow: Flow): string[] {
    if (was === is) return [];
    const results = this.#results[flow].get(was) ?? new Map<ts.Type, string[]>();
    this.#results[flow].set(was, results);
    let changes = results.get(is);
    if (changes === undefined) {
      results.set(is, []); // ends the recursion of a type that contains itself
      results.set(is, (changes = this.#compare(was, is, flow)));
    }
    return changes;
  }

  #compare(was: ts.Type, is: ts.Type, flow: Flow): string[] {
    const { checker } = this;
    if (was.isUnion() || is.isUnion()) return this.#unions(was, is, flow);
    if (was.isTypeParameter() && is.isTypeParameter()) {
      const bound = (type: ts.Type): ts.Type => type.getConstraint() ?? checker.getUnknownType();
      return this.types(bound(was), bound(is), "in");
    }
    if (isReference(was) && isReference(is) && was.target === is.target) {
      const current = checker.getTypeArguments(is);
      return checker.getTypeArguments(was).flatMap((argument, i) => this.types(argument, current[i]!, flow));
    }
    // Only the SDK can create a value that has private members, even if a caller passes it back.
    if (isObject(was) && isObject(is)) return this.#objects(was, is, was.getProperties().some(isPrivate) ? "out" : flow);
    const [before, after] = [checker.typeToString(was), checker.typeToString(is)];
    // Conditional and indexed types over a type parameter have no structure to compare.
    if (was.flags & is.flags & ts.TypeFlags.Instantiable && before === after) return [];
    const assignable = flow === "in" ? checker.isTypeAssignableTo(was, is) : checker.isTypeAssignableTo(is, was);
    // An import that does not resolve is `any`, which would otherwise match everything.
    return assignable && !((was.flags | is.flags) & ts.TypeFlags.Any) ? [] : [`: ${before} became ${after}`];
  }

  /** A removed member breaks callers that pass it or test for it. An added output breaks exhaustive switches. */
  #unions(was: ts.Type, is: ts.Type, flow: Flow): string[] {
    const [released, current] = [membersOf(was), membersOf(is)];
    const [removed, added] = [released.filter((m) => !current.includes(m)), current.filter((m) => !released.includes(m))];
    const matches = (a: ts.Type, b: ts.Type): boolean => this.types(a, b, flow).length === 0;
    const lost = removed.filter((a) => !current.some((b) => matches(a, b)));
    const gained = added.filter((b) => !released.some((a) => matches(a, b)));
    if (lost.length === 1 && gained.length === 1) return this.types(lost[0]!, gained[0]!, flow);
    const nullish = ts.TypeFlags.Undefined | ts.TypeFlags.Null;
    return [
      ...lost.filter((m) => flow === "in" || !(m.flags & nullish)).map((m) => `: ${this.checker.typeToString(m)} was removed`),
      ...(flow === "out" ? gained : []).map((m) => `: ${this.checker.typeToString(m)} was added`),
    ];
  }

  #objects(was: ts.Type, is: ts.Type, flow: Flow): string[] {
    const { checker } = this;
    const [released, current] = [publicProperties(was), publicProperties(is)];
    const changes: string[] = [];
    for (const [name, before] of released) {
      const after = current.get(name);
      if (after === undefined) changes.push(`.${name}: was removed`);
      else changes.push(...below(`.${name}`, this.types(checker.getTypeOfSymbol(before), checker.getTypeOfSymbol(after), flow)));
    }
    for (const [name, after] of current) {
      const before = released.get(name);
      if (flow === "in" && !isOptional(after) && (before === undefined || isOptional(before))) changes.push(`.${name}: is now required`);
    }
    for (const before of checker.getIndexInfosOfType(was)) {
      const after = checker.getIndexInfosOfType(is).find(({ keyType }) => keyType === before.keyType);
      changes.push(...below("[]", after === undefined ? [": was removed"] : this.types(before.type, after.type, flow)));
    }
    for (const kind of [ts.SignatureKind.Call, ts.SignatureKind.Construct]) {
      for (const before of checker.getSignaturesOfType(was, kind)) {
        const overloads = checker.getSignaturesOfType(is, kind).map((after) => this.#signatures(before, after, flow));
        changes.push(...(overloads.sort((a, b) => a.length - b.length)[0] ?? ["(): was removed"]));
      }
    }
    return changes;
  }

  #signatures(was: ts.Signature, is: ts.Signature, flow: Flow): string[] {
    const { checker } = this;
    const changes = below("()", this.types(was.getReturnType(), is.getReturnType(), flow));
    for (const [i, { name }] of was.parameters.entries()) {
      const [before, after] = [was.getTypeParameterAtPosition(i), is.getTypeParameterAtPosition(i)];
      changes.push(...below(`(${name})`, i < is.parameters.length ? this.types(before, after, reverse[flow]) : [": was removed"]));
    }
    // A callback may ignore new arguments, but a caller cannot omit them.
    for (const added of flow === "out" ? is.parameters.slice(was.parameters.length) : []) {
      const declaration = added.valueDeclaration as ts.ParameterDeclaration;
      if (!checker.isOptionalParameter(declaration) && !declaration.dotDotDotToken) changes.push(`(${added.name}): is now required`);
    }
    return changes;
  }
}

function membersOf(type: ts.Type): readonly ts.Type[] {
  return type.isUnion() ? type.types : [type];
}

function isObject(type: ts.Type): boolean {
  return (type.flags & (ts.TypeFlags.Object | ts.TypeFlags.Intersection)) !== 0;
}

function isReference(type: ts.Type): type is ts.TypeReference {
  return (type.flags & ts.TypeFlags.Object) !== 0 && ((type as ts.ObjectType).objectFlags & ts.ObjectFlags.Reference) !== 0;
}

function isOptional(property: ts.Symbol): boolean {
  return (property.flags & ts.SymbolFlags.Optional) !== 0;
}

function isPrivate({ name, valueDeclaration: declaration }: ts.Symbol): boolean {
  if (name.startsWith("#")) return true;
  return declaration !== undefined && (ts.getCombinedModifierFlags(declaration) & ts.ModifierFlags.Private) !== 0;
}

function publicProperties(type: ts.Type): Map<string, ts.Symbol> {
  // The compiler appends an ID to the name of a symbol-keyed property.
  return new Map(type.getProperties().filter((p) => !isPrivate(p)).map((p) => [p.name.replace(/@\d+$/, ""), p]));
}
