/**
 * An application can load both the ES module and the CommonJS build of one version of this package. Handlers report
 * outcomes with errors made by `reject()` or `retryable()`. A client must recognize these from either copy, or it would
 * treat them as unknown failures and could run a rejected event again.
 */

/** Makes `instanceof` accept instances from every copy. Subclasses keep the usual check. */
export function brand(type: { readonly prototype: object }, name: string): void {
  const mark = Symbol.for(`warifu.${name}`);
  Object.defineProperty(type.prototype, mark, { value: true });
  Object.defineProperty(type, Symbol.hasInstance, {
    value(this: unknown, value: unknown): boolean {
      // `Object` wraps a primitive, so its result is always an object.
      return this === type ? mark in (Object(value) as object) : Function.prototype[Symbol.hasInstance].call(this, value);
    },
  });
}

/** Like `instanceof`, for a branded class that the caller cannot import. */
export function hasBrand(value: object, name: string): boolean {
  return Symbol.for(`warifu.${name}`) in value;
}

/** Reports whether the value is an instance of the branded class itself, and not of a subclass. */
export function isDirectInstance(value: object, name: string): boolean {
  // Callers pass instances, which have a prototype.
  return Object.hasOwn(Object.getPrototypeOf(value) as object, Symbol.for(`warifu.${name}`));
}

/** Returns a map that all copies share. */
export function sharedMap<V>(name: string): WeakMap<object, V> {
  // Only this function writes these symbols, and each name has one value type.
  const maps = globalThis as unknown as Record<symbol, WeakMap<object, V> | undefined>;
  return (maps[Symbol.for(`warifu.${name}`)] ??= new WeakMap());
}
