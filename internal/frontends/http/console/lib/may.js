// Tells which actions a page should offer. The broker checks each action again.

import { usePoll } from "./poll.js";

const INTERVAL_MS = 30_000;

/**
 * Returns whether the user may do an operation with a resource, or without `name` with any resource of the type.
 * If the broker cannot tell, the user may try.
 * @param {"CLUSTER" | "TOPIC" | "GROUP" | "TRANSACTIONAL_ID"} type
 * @returns {(operation: string) => boolean}
 */
export function useMay(type, name = "") {
  /** @type {import("./poll.js").Polled<{operations: string[]}>} */
  const { data, error } = usePoll(`permissions/own?${new URLSearchParams({ resource_type: type, name })}`, INTERVAL_MS);
  return (operation) => data?.operations.includes(operation) ?? Boolean(error);
}
