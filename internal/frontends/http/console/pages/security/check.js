// Asks the broker whether a user may do something, and shows the rule that decides.

import { withQuery } from "../../lib/api.js";
import { usePoll } from "../../lib/poll.js";
import { h, html, useLayoutEffect } from "../../lib/preact.js";
import { select } from "../../widgets/form.js";
import { loaded } from "../../widgets/page.js";
import { useUrlFields } from "../../widgets/section.js";
import { Table } from "../../widgets/table.js";
import { OPERATIONS, RESOURCE_TYPES, RULES, resource } from "./rules.js";

/**
 * @typedef {{allowed: boolean, reason: keyof typeof REASONS, rule?: import("./rules.js").Rule | null,
 *   resource_type?: string, name?: string}} Decision
 */

const EMPTY = { user: "", resource_type: "TOPIC", name: "", operation: "READ", host: "" };
const REASONS = {
  rule: "This permission decides:",
  no_rule: "No permission allows it.",
  super_user: "A super user may do everything.",
  unnamed: "No permission names this resource, and allow.everyone.if.no.acl.found is set.",
  unchecked: "This broker checks no permissions.",
};
/** One row needs no buttons that sort. */
const RULE = { ...RULES, label: "Deciding permission", columns: RULES.columns.map(({ sort, ...column }) => column) };

/** @param {import("./index.js").ViewProps} props */
export function Check({ query }) {
  const { values, bind, setValues, given, submit } = useUrlFields("#/security/check", query, EMPTY);
  for (const field of /** @type {const} */ (["user", "name", "host"])) given[field] = given[field].trim();
  const offered = OPERATIONS[values.resource_type] ?? [];
  useLayoutEffect(() => {
    if (!offered.includes(values.operation)) setValues({ ...values, operation: offered[0] ?? "" });
  }, [values.resource_type]);
  const isComplete = given.user && (given.name || given.resource_type === "CLUSTER");
  return html`
    <form class="row fields" onSubmit=${submit}>
      <label class="grow">User<input required autocapitalize="none" ...${bind("user")} /></label>
      ${select("Resource", bind("resource_type"), RESOURCE_TYPES)}
      ${values.resource_type !== "CLUSTER" && html`<label class="grow">Name<input required ...${bind("name")} /></label>`}
      ${select("Operation", bind("operation"), Object.fromEntries(offered.map((it) => [it, it])))}
      <label class="grow">From IP address<input placeholder="optional" ...${bind("host")} /></label>
      <button class="primary">Check</button>
    </form>
    <div class="stack" role="status">${isComplete && h(Answer, { key: JSON.stringify(given), question: given })}</div>
    <p class="muted">
      A consumer needs READ on its topics and its group. A producer needs WRITE on its topics and its transactional id.
      ${" "}Without an address, only the permissions for any host count.
    </p>`;
}

/** @param {{question: typeof EMPTY}} props */
function Answer({ question }) {
  const user = question.user.replace(/^User:\s*/, "");
  /** @type {import("../../lib/poll.js").Polled<Decision>} */
  const polled = usePoll(withQuery("permissions/check", { ...question, user }));
  return loaded(polled, ({ allowed, reason, rule, resource_type, name }) => {
    // An ordered topic and its view need some permissions on both.
    const isAboutOther = resource_type === "TOPIC" && name !== question.name && name !== `mqtt:${question.name}`;
    return html`
      <div class="notice ${allowed ? "good" : "error"}">
        <h2>${allowed ? "Yes" : "No"}: ${user} ${allowed ? "may" : "may not"} ${question.operation} ${resource(question)}</h2>
        <p>${isAboutOther && html`It also needs that permission on <code>${name}</code>. `}${REASONS[reason]}</p>
      </div>
      ${rule && html`<${Table} layout=${RULE} rows=${[rule]} />`}`;
  });
}
