import { useEffect } from "react";

interface PagedQuery {
  readonly data: unknown;
  readonly error: unknown;
  readonly hasNextPage: boolean;
  readonly isFetching: boolean;
  readonly fetchNextPage: (options: { cancelRefetch: boolean }) => unknown;
}

/** Loads one page after another while `wanted` is true, and stops at an error. Returns whether it is still loading. */
export function useAutoPaging(query: PagedQuery, wanted: boolean): boolean {
  const { data, isFetching, fetchNextPage } = query;
  const paging = wanted && query.hasNextPage && query.error === null;
  useEffect(() => {
    if (paging && !isFetching) void fetchNextPage({ cancelRefetch: false });
  }, [paging, isFetching, data, fetchNextPage]);
  return paging;
}
