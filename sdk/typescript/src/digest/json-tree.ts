/**
 * A JSON value, parsed in order to compute a digest. Numbers stay as text, so that one that does not fit in a double
 * causes no error if it is in a field that the digest leaves out. Object members are sorted later, during
 * serialization.
 */
export type Node = string | boolean | null | NumberText | readonly Node[] | ObjectNode;

/** A number as it was written. */
export interface NumberText {
  readonly number: string;
  /** Set if the text comes from a document. The digits of a JavaScript number may have been rounded. */
  readonly parsed?: true;
}

/** A Map instead of an object, so that `__proto__` is an ordinary name. */
export type ObjectNode = ReadonlyMap<string, Node>;

/** The maximum nesting depth of arrays and objects. */
export const depthMax = 128;

export function isObject(node: Node): node is ObjectNode {
  return node instanceof Map;
}

export function isArray(node: Node): node is readonly Node[] {
  return Array.isArray(node);
}
