/** Holds what a worker remembers about events. A full map drops its oldest entry, as a restart would drop all. */
export class BoundedMap<V> extends Map<string, V> {
  constructor(private readonly limit: number) {
    super();
  }

  override set(key: string, value: V): this {
    if (this.size >= this.limit && !this.has(key)) this.delete(this.keys().next().value ?? "");
    return super.set(key, value);
  }
}
