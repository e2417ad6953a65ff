// The section for users, permissions and quotas.

import { h, html } from "../../lib/preact.js";
import { Heading, noSuchTab } from "../../widgets/page.js";
import { viewTabs } from "../../widgets/section.js";
import { Check } from "./check.js";
import { Permissions } from "./permissions.js";
import { Quotas } from "./quotas.js";
import { Users } from "./users.js";

/** @typedef {{query: import("../../lib/route.js").RouteQuery, broker?: import("../../main.js").BrokerStatus}} ViewProps */

const TITLES = { users: "Users", permissions: "Permissions", quotas: "Quotas", check: "May this user…?" };
/** @type {Map<string, (props: ViewProps) => Children>} */
const VIEWS = new Map(Object.entries({ users: Users, permissions: Permissions, quotas: Quotas, check: Check }));

/** @param {ViewProps & {tab?: string}} props */
export function SecurityPage({ tab = "", ...props }) {
  return html`
    <${Heading} title="Security" />
    ${viewTabs("security", TITLES, tab || "users")}
    ${h(VIEWS.get(tab || "users") ?? noSuchTab, props)}`;
}
