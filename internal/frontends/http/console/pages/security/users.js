// The users that have a password, and the dialogs that change them.

import { call, path } from "../../lib/api.js";
import { useMay } from "../../lib/may.js";
import { refresh } from "../../lib/poll.js";
import { h, html, useState } from "../../lib/preact.js";
import { DialogForm, useDialog } from "../../widgets/dialog.js";
import { useFields } from "../../widgets/form.js";
import { Empty } from "../../widgets/page.js";
import { confirming, rowButton, withActions } from "../../widgets/section.js";
import { PagedTable } from "../../widgets/table.js";
import { userName } from "./rules.js";

/** @typedef {{name: string, mechanisms: string[], super_user: boolean}} User */

/** @type {import("../../widgets/table.js").Layout<User>} */
const USERS = {
  label: "Users",
  key: (it) => it.name,
  columns: [
    { title: "Name", sort: "name", kind: "name", cell: (it) => html`<b>${it.name}</b>` },
    { title: "Access", cell: access },
    { title: "Mechanisms", cell: (it) => it.mechanisms.join(", ") },
  ],
};

/** @param {import("./index.js").ViewProps} props */
export function Users({ broker }) {
  const dialog = useDialog();
  const may = useMay("CLUSTER");
  /** @param {User} user */
  function buttons({ name }) {
    const url = path`users/${name}`;
    const own = name === broker?.user ? " This is your own user." : "";
    const disconnect = confirming(dialog, {
      title: `Disconnect ${name}?`,
      text: `The broker closes this user's connections, and signs the user out. The password stays valid.${own}`,
      submit: "Disconnect",
      action: () => call("DELETE", `${url}/connections`),
    });
    const remove = confirming(dialog, {
      title: `Remove ${name}?`,
      text: `The broker closes this user's connections, and deletes its password, its MQTT sessions and its Allow permissions. Deny permissions stay.${own}`,
      submit: "Remove",
      action: () => call("DELETE", url),
    });
    const change = () => dialog.open(`New password for ${name}`, h(PasswordForm, { name, isOwn: Boolean(own) }));
    if (!may("ALTER")) return null;
    return [
      rowButton("New password", `for ${name}`, change),
      rowButton("Disconnect", name, disconnect),
      rowButton("Remove", name, remove),
    ];
  }
  return html`
    <div class="heading">
      <p class="muted">Users with a password. Those with a certificate or a token are not listed.</p>
      ${may("ALTER") && html`<button onClick=${() => dialog.open("New user", html`<${PasswordForm} />`)}>Add user</button>`}
    </div>
    <${PagedTable} url="users" layout=${withActions(USERS, buttons)} searchLabel="Search users">
      <${Empty} title="No users yet"><p>Clients need a user on listeners that ask for a password.</p><//>
    <//>
    ${dialog.view}`;
}

/** @param {User} user */
function access({ name, super_user }) {
  if (super_user) return html`<span class="badge warning">Super user</span>`;
  return html`
    <a href=${path`#/security/permissions?user=${name}`} aria-label="Permissions of ${name}">Permissions</a>
    ${" · "}<a href=${path`#/security/check?user=${name}`} aria-label="Check ${name}">Check</a>`;
}

/**
 * Adds a user, or changes the password of `name`.
 * @param {{name?: string, isOwn?: boolean}} props
 */
function PasswordForm({ name, isOwn }) {
  const { values, bind } = useFields({ name: "", password: "", again: "" });
  const [rotate, setRotate] = useState(false);
  async function save() {
    const { password, again } = values;
    if (password !== again) throw new Error("The two passwords differ.");
    const answer = name
      ? await call("PATCH", path`users/${name}`, { password, rotate })
      : await call("POST", "users", { name: userName(values.name), password });
    refresh();
    return answer;
  }
  const secret = { type: "password", required: true, autocomplete: "new-password" };
  const rotation = html`
    <label class="check">
      <input type="checkbox" checked=${rotate} onChange=${() => setRotate(!rotate)} />
      Keep clients connected, for a rotation
    </label>
    <p class="muted">
      This ${rotate ? "" : "closes the user's connections, and "}signs the user out of the console.
    </p>`;
  return html`
    <${DialogForm} submit=${name ? "Save" : "Add"} action=${save}>
      ${!name && html`<label>Name<input required autocapitalize="none" ...${bind("name")} /></label>`}
      <label>Password<input ...${bind("password")} ...${secret} /></label>
      <label>Password again<input ...${bind("again")} ...${secret} /></label>
      ${name && rotation}
      ${isOwn && html`<p class="notice warning">This is your own user. You will have to sign in again, with the new password.</p>`}
    <//>`;
}
