/** Users with their roles and API tokens. */

import { ask, attempt, notify, showDialog } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { clipped, table } from "../lib/table.js";
import { ago, counted, inLine } from "../lib/text.js";
import { go, linkTo } from "../routes.js";
import { account, isRoot } from "../server/account.js";
import { change, read } from "../server/api.js";
import { credentials } from "../server/credentials.js";
import { asLeft, backTo, nothing } from "../views/listing.js";
import {
  heading,
  headOf,
  isProtected,
  lines,
  linkWith,
  named,
  rootButton,
  section,
} from "./accounts.js";
import { confirmAccount, fillIn } from "./form.js";
import { changeOwnPassword, passwordFields, passwordIn } from "./passwords.js";

const ROLES_SUGGESTED = 1000;

const pageOf = (user) => linkWith("access", "user", user);
const roleLink = (role) => h("a", { href: linkWith("access/roles", "role", role) }, inLine(role));
const patch = (user, fields) => change("PATCH", "/users", fields, named(user));
const isOwn = (user) => account.value?.enabled && user === account.value.user;
const passwordOf = (user) =>
  user.signed_on ? "single sign-on" : user.has_password ? "set" : "none";

async function addUser() {
  const name = await fillIn(
    "Add a user",
    "Add",
    (fields) => [
      fields.text("Name", "name"),
      fields.check("Without a password: only API tokens and certificates", "without"),
      !fields.values.without && passwordFields(fields),
    ],
    async (values) => {
      const password = values.without ? null : passwordIn(values);
      await change("POST", "/users", { name: values.name, password });
      return values.name;
    },
  );
  if (name) go(pageOf(name));
}

async function changePassword(user) {
  if (isOwn(user) && account.value?.hasPassword && credentials.token) return changeOwnPassword();
  const effect = "The user's logins end. Its API tokens and certificates still work.";
  const done = await fillIn(
    `New password for ${user}`,
    "Change",
    (fields) => [h("p", null, effect), passwordFields(fields)],
    async (values) => patch(user, { password: passwordIn(values) }),
  );
  if (done) notify("The password is changed.");
}

const showHoldings = ({ roles, tokens }) =>
  h(
    "p",
    null,
    `It has ${counted(tokens.length, "API token")}, and `,
    roles.length ? ["these roles: ", clipped(roles.join(", "), 300)] : "no role",
    ".",
  );

async function webhooksOf(user) {
  const { webhooks } = await read("/webhooks");
  const ids = webhooks.filter(({ owner }) => owner === user).map(({ id }) => id);
  return ids.length > 0 && ` Its webhooks stop: ${ids.join(", ")}.`;
}

const deleteUser = (user) =>
  confirmAccount("delete-user", "users", user, async (found) => ({
    title: `Delete the user ${user}`,
    text: [
      isOwn(user) && "This is you. ",
      found.signed_on
        ? "Its logins end at once, but it can sign on again while the access file gives it a role."
        : "Its logins and API tokens end at once, and its programs lose their access.",
      " Its sessions expire, with their locks, instances and keys, except Consul's without a TTL. Its other keys stay.",
      await webhooksOf(user).catch(() => " Any webhooks that it owns stop."),
    ],
    details: showHoldings(found),
    action: "Delete",
    apply: (write) =>
      write("DELETE", "/users", undefined, named(user)).then(() => go(asLeft(linkTo("access")))),
  }));

async function giveRole({ name, roles: held }) {
  const { roles } = await read("/roles", { limit: ROLES_SUGGESTED }).catch(() => ({ roles: [] }));
  const names = new Set([...roles.map((role) => role.name), "root"]);
  const others = [...names].filter((role) => !held.includes(role));
  await fillIn(
    `Give a role to ${name}`,
    "Give",
    ({ text, values }) => [
      text("Role", "role", { list: "roles" }),
      h(
        "datalist",
        { id: "roles" },
        others.map((value) => h("option", { value })),
      ),
      values.role === "root" &&
        h("p", { class: "caution" }, "This role may do everything, including administration."),
    ],
    ({ role }) => patch(name, { grant_role: role }),
  );
}

const takeRole = (user, role) =>
  confirmAccount("take-role", "users", user, (found) => ({
    title: `Take the role ${role} from ${user}`,
    text: [
      isOwn(user) && "This is you. ",
      "Requests and watches that need the role fail from now on.",
    ],
    details: showHoldings(found),
    action: "Take away",
    apply: (write) => write("PATCH", "/users", { revoke_role: role }, named(user)),
  }));

async function createToken(user) {
  const token = await fillIn(
    `API token for ${user}`,
    "Create",
    ({ text }) => [
      h("p", null, "It has all rights of the user until it is revoked."),
      text("What it is for", "description", { required: false }),
    ],
    ({ description }) => change("POST", "/tokens", { user, description }),
  );
  if (token) await showSecret(token.secret);
}

function showSecret(secret) {
  const copy = async ({ target }) => {
    if (await attempt(() => navigator.clipboard.writeText(secret))) target.textContent = "Copied";
  };
  const draw = (close) =>
    h(
      "form",
      { class: "account-form", onsubmit: (event) => event.preventDefault() },
      h("p", { class: "caution" }, "Copy it now. It is not stored, and can't be shown again."),
      h(
        "label",
        null,
        "Secret",
        h("input", {
          class: "code",
          value: secret,
          readonly: true,
          autofocus: true,
          autocomplete: "off",
          onfocus: (event) => event.target.select(),
        }),
      ),
      h(
        "footer",
        null,
        // Place this button away from where Create was, so that a double click does not close the dialog.
        h(
          "button",
          { type: "button", style: { "margin-right": "auto" }, onclick: () => close() },
          "Done",
        ),
        // Browsers offer the clipboard only to pages that are served over HTTPS or from localhost.
        navigator.clipboard &&
          h("button", { type: "button", class: "primary", onclick: copy }, "Copy"),
      ),
    );
  return showDialog("The new token", draw, { sticky: true });
}

async function revokeToken({ id, description }) {
  const text = [
    "Programs that use ",
    h("b", null, clipped(description || id)),
    " lose their access at once.",
  ];
  if (await ask("Revoke the API token", text, "Revoke", { danger: true }))
    await attempt(() => change("DELETE", `/tokens/${encodeURIComponent(id)}`));
}

const linksOf = (name, kind = "") => [
  h("a", { class: kind, href: linkWith("access/check", "user", name) }, "Check access"),
  isRoot() && h("a", { class: kind, href: linkWith("access/audit", "user", name) }, "Audit log"),
];

function userPage(user, reload) {
  const { name, roles, tokens, signed_on: signedOn } = user;
  const removal = (text, label, work) =>
    rootButton(text, () => work().then(reload), { class: "small danger", "aria-label": label });
  return [
    heading(
      inLine(name),
      linksOf(name, "button"),
      !signedOn &&
        rootButton(user.has_password ? "Change password" : "Give a password", () =>
          changePassword(name).then(reload),
        ),
      !isProtected(name) && rootButton("Delete", () => deleteUser(name), { class: "danger" }),
    ),
    !user.has_password &&
      h(
        "p",
        { class: "quiet" },
        signedOn
          ? "It uses single sign-on, and gets its roles from the section sign_on of the access file."
          : "It has no password, and uses API tokens or a certificate.",
      ),
    section(
      "Roles",
      !signedOn && rootButton("Give a role", () => giveRole(user).then(reload)),
      roles.length
        ? table("Roles of the user", roles, (role) => role, [
            { title: "Role", cell: roleLink },
            {
              title: "Actions",
              cell: (role) =>
                !signedOn &&
                !(isProtected(name) && role === "root") &&
                removal("Take away", `Take away ${role}`, () => takeRole(name, role)),
              kind: "buttons",
            },
          ])
        : h("p", { class: "quiet" }, "None, so it may do nothing."),
    ),
    isRoot() &&
      !signedOn &&
      section(
        "API tokens",
        rootButton("Create a token", () => createToken(name).then(reload)),
        tokens.length
          ? table("API tokens", tokens, ({ id }) => id, [
              { title: "Id", cell: ({ id }) => h("code", null, id) },
              { title: "For", cell: ({ description }) => clipped(description) },
              { title: "Created", cell: ({ created }) => ago(created), kind: "short" },
              {
                title: "Actions",
                cell: (token) => removal("Revoke", `Revoke ${token.id}`, () => revokeToken(token)),
                kind: "buttons",
              },
            ])
          : h("p", { class: "quiet" }, "None."),
      ),
  ];
}

/** @type {import("../views/tab_view.js").Tab} */
export const USERS = {
  name: "",
  title: "Users",
  head: headOf("user", "Only the role root sees other users.", addUser),
  read: (listing) => read("/users", listing.query("search")),
  draw: ({ users, next }, listing) => [
    users.length
      ? table("Users", users, ({ name }) => name, [
          { title: "User", cell: ({ name }) => h("a", { href: pageOf(name) }, inLine(name)) },
          { title: "Roles", cell: ({ roles }) => (roles.length ? lines(roles, roleLink) : "none") },
          { title: "Password", cell: passwordOf },
          {
            title: "API tokens",
            cell: ({ tokens }) => lines(tokens, (token) => clipped(token.description || token.id)),
          },
          { title: "More", cell: ({ name }) => linksOf(name), kind: "buttons" },
        ])
      : listing.none("No users."),
    listing.pager(next),
  ],
  item: {
    parameter: "user",
    head: () => backTo(linkTo("access"), "All users"),
    read: (listing) => read("/users", named(listing.text("user"))),
    draw: ({ users: [user] }, listing) =>
      user ? userPage(user, listing.load) : nothing("You see no such user."),
  },
};
