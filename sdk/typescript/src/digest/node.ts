/**
 * One value of a document, as it was read. Numbers keep their text: whether a double can
 * hold one matters only where it is selected. Members keep no order: it is made when
 * they are written.
 */
export type Node = string | boolean | null | NumberText | readonly Node[] | ObjectNode;

/** A number as it was written. */
export interface NumberText {
  readonly number: string;
}

/** A Map, and no object: `__proto__` is a name like any other. */
export type ObjectNode = ReadonlyMap<string, Node>;

/** The maximum nesting depth of arrays and objects. */
export const depthMax = 128;

/** Whether a node is an object. */
export function isObject(node: Node): node is ObjectNode {
  return node instanceof Map;
}

/** Whether a node is an array. */
export function isArray(node: Node): node is readonly Node[] {
  return Array.isArray(node);
}
