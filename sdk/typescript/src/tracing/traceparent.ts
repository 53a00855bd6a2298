/** Returns the trace ID in a W3C `traceparent` header, or undefined if the header is missing or invalid. */
export function traceIdOf(header: string | undefined): string | undefined {
  return /^(?!ff)[\da-f]{2}-(?!0{32})([\da-f]{32})-[\da-f]{16}-[\da-f]{2}(?:-|$)/.exec(header ?? "")?.[1];
}
