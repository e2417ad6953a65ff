// The permissions (ACLs) of all users or of one, and the dialogs that add and remove them.

import { call, withQuery } from "../../lib/api.js";
import { useMay } from "../../lib/may.js";
import { refresh } from "../../lib/poll.js";
import { h, html, useState } from "../../lib/preact.js";
import { DialogForm, STAY_OPEN, useDialog } from "../../widgets/dialog.js";
import { select, useFields } from "../../widgets/form.js";
import { Empty } from "../../widgets/page.js";
import { confirming, rowButton, withActions } from "../../widgets/section.js";
import { PagedTable } from "../../widgets/table.js";
import { filled, OPERATIONS, RESOURCE_TYPES, RULES, resource, userName } from "./rules.js";

/** @param {import("./index.js").ViewProps} props */
export function Permissions({ query: { user = "" }, broker }) {
  const dialog = useDialog();
  const may = useMay("CLUSTER");
  if (broker?.checks_permissions === false) {
    return html`
      <${Empty} title="This broker checks no permissions">
        <p>Every client may do everything. <code>ottla init --secure</code> sets up users and permissions.</p>
      <//>`;
  }
  /** @param {import("./rules.js").Rule} rule */
  function remover(rule) {
    const { principal, permission, operation, name } = rule;
    const ask = confirming(dialog, {
      title: "Remove this permission?",
      text: html`It ${permission === "DENY" ? "denies" : "allows"} <b>${principal}</b> ${operation} on ${resource(rule)}.`,
      submit: "Remove",
      action: () => call("DELETE", "permissions", { permissions: [rule] }),
    });
    return may("ALTER") && rowButton("Remove", `${operation} of ${principal} on ${name}`, ask);
  }
  const scope = html`
    Only the permissions that name <b>${user}</b>. Those for User:* apply too. <a href="#/security/permissions">Show all</a>`;
  const url = withQuery("permissions", { principal: user && `User:${user}` });
  return html`
    <div class="heading">
      <p class="muted">${user ? scope : "DENY wins over ALLOW. Super users may do everything."}</p>
      ${may("ALTER") && html`<button onClick=${() => dialog.open("New permission", h(AddPermission, { user }))}>Add permission</button>`}
    </div>
    <${PagedTable} key=${url} url=${url} layout=${withActions(RULES, remover)} searchLabel="Search users and resources">
      <${Empty} title="No permissions yet"><p>A permission lets a user read a topic, for example.</p><//>
    <//>
    ${dialog.view}`;
}

/** @param {{user: string}} props */
function AddPermission({ user }) {
  const initial = { user, permission: "ALLOW", resource_type: "TOPIC", pattern: "LITERAL", name: "", host: "" };
  const { values, bind } = useFields(initial);
  const [checked, setChecked] = useState(/** @type {Record<string, boolean>} */ ({}));
  // The question about an unknown user holds for one input.
  const [doubted, setDoubted] = useState("");
  const isDoubted = Boolean(doubted) && doubted === values.user;
  const { permission, resource_type, pattern } = values;
  const offered = [...(OPERATIONS[resource_type] ?? []), "ALL"];
  const hasName = resource_type !== "CLUSTER";
  async function add() {
    const [name, who] = [hasName ? filled(values.name) : "", userName(values.user)];
    // Otherwise the permission would cover only the names that start with a star.
    if (hasName && pattern === "PREFIXED" && name.endsWith("*")) throw new Error("Give the prefix without a star.");
    if (/.\*|\*./.test(name)) throw new Error("A star works only alone. For the start of a name, choose Prefix.");
    if (/.\*|\*./.test(who)) throw new Error("A star works only alone. Name one user, or give * for all.");
    const principal = `User:${who}`;
    const rule = {
      principal,
      permission,
      resource_type,
      host: values.host.trim() || "*",
      ...(hasName && { pattern, name }),
    };
    const permissions = offered.filter((it) => checked[it]).map((operation) => ({ ...rule, operation }));
    if (!permissions.length) throw new Error("Choose at least one operation.");
    if (!isDoubted && !(await isKnown(who))) {
      setDoubted(values.user);
      return STAY_OPEN;
    }
    const answer = await call("POST", "permissions", { permissions });
    refresh();
    return answer;
  }
  const boxes = offered.map(
    (it) => html`
      <label class="check" key=${it}>
        <input type="checkbox" checked=${Boolean(checked[it])}
          onChange=${() => setChecked((last) => ({ ...last, [it]: !last[it] }))} />${it}
      </label>`,
  );
  const naming = html`
    ${select("Match", bind("pattern"), { LITERAL: "Whole name", PREFIXED: "Prefix" })}
    <label class="grow">Name<input required placeholder=${pattern === "LITERAL" ? "* for all" : ""} ...${bind("name")} /></label>`;
  const doubt = html`
    <p class="notice warning" role="alert">
      No user with a password has the name <b>${doubted}</b>. That is right for a certificate or a token.
    </p>`;
  return html`
    <${DialogForm} submit=${isDoubted ? "Add anyway" : "Add"} action=${add}>
      <div class="row fields">
        <label class="grow">User<input required placeholder="* for all" ...${bind("user")} /></label>
        ${select("Effect", bind("permission"), { ALLOW: "Allow", DENY: "Deny" })}
      </div>
      <div class="row fields">${select("Resource", bind("resource_type"), RESOURCE_TYPES)}${hasName && naming}</div>
      <fieldset class="row"><legend>Operations</legend>${boxes}</fieldset>
      <label>From IP address or network<input placeholder="any" ...${bind("host")} /></label>
      ${isDoubted && doubt}
    <//>`;
}

/**
 * Whether a name has a password or permissions, or stands for all users or for those without a login.
 * @param {string} name
 */
async function isKnown(name) {
  if (name === "*" || name === "ANONYMOUS") return true;
  /** @type {List<import("./rules.js").Rule>} */
  const rules = await call("GET", withQuery("permissions", { principal: `User:${name}`, limit: 1 }));
  /** @type {List<{name: string}>} */
  const users = await call("GET", withQuery("users", { search: name, limit: 1000 }));
  return rules.total > 0 || users.total > users.items.length || users.items.some((it) => it.name === name);
}
