// The words for permissions, which the list and the check share.

import { html } from "../../lib/preact.js";

/**
 * @typedef {{resource_type: string, name: string, pattern?: string}} Resource
 * @typedef {Resource & {principal: string, host: string, permission: string, operation: string, warning?: string}} Rule
 */

export const RESOURCE_TYPES = {
  TOPIC: "Topic",
  GROUP: "Group",
  TRANSACTIONAL_ID: "Transactional id",
  CLUSTER: "Cluster",
};

/**
 * The operations that the forms offer for each type.
 * @type {Record<string, string[]>}
 */
export const OPERATIONS = {
  TOPIC: ["READ", "WRITE", "DESCRIBE", "CREATE", "DELETE", "ALTER", "DESCRIBE_CONFIGS", "ALTER_CONFIGS"],
  GROUP: ["READ", "DESCRIBE", "DELETE", "DESCRIBE_CONFIGS", "ALTER_CONFIGS"],
  TRANSACTIONAL_ID: ["WRITE", "DESCRIBE", "TWO_PHASE_COMMIT"],
  CLUSTER: ["DESCRIBE", "ALTER", "CREATE", "DESCRIBE_CONFIGS", "ALTER_CONFIGS", "IDEMPOTENT_WRITE", "CLUSTER_ACTION"],
};

/**
 * The name of a user, as people type or paste it.
 * @param {string} text
 */
export const userName = (text) => filled(text.trim().replace(/^User:/, ""));

/**
 * A name without spaces at its ends, which nobody would see later.
 * @param {string} text
 */
export function filled(text) {
  if (!text.trim()) throw new Error("A name cannot be empty.");
  return text.trim();
}

/**
 * "topics that start with shop-"
 * @param {Resource} resource
 */
export function resource({ resource_type, pattern, name }) {
  const noun = resource_type.toLowerCase().replace("_", " ");
  if (resource_type === "CLUSTER") return "the cluster";
  if (pattern === "LITERAL" && name === "*") return `all ${noun}s`;
  return html`${pattern === "PREFIXED" ? `${noun}s that start with` : noun} <code>${name}</code>`;
}

/** @type {import("../../widgets/table.js").Layout<Rule>} */
export const RULES = {
  label: "Permissions",
  key: (it) => JSON.stringify(it),
  columns: [
    { title: "Principal", sort: "principal", kind: "name", cell: (it) => it.principal },
    {
      title: "Effect",
      cell: ({ permission, warning }) => html`
        <span class="badge ${permission === "DENY" ? "error" : "good"}">${permission}</span>
        ${warning && html`<p class="name muted">Matches no request: ${warning}.</p>`}`,
    },
    { title: "Operation", cell: (it) => it.operation },
    { title: "Resource", sort: "resource", kind: "name", cell: resource },
    { title: "Host", cell: (it) => (it.host === "*" ? "any" : it.host) },
  ],
};
