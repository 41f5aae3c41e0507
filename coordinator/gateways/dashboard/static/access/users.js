/** Users, and roles with their permissions. */

import { h } from "../lib/dom.js";
import { badge, below, clipped, table } from "../lib/table.js";
import { ago, inLine, number } from "../lib/text.js";
import { linkTo } from "../routes.js";
import { account, isRoot } from "../server/account.js";
import { read } from "../server/api.js";
import { filters, nothing } from "../views/listing.js";
import { keysOf } from "./key_ranges.js";

/** Lines of one cell, unless a filter leaves only its row. */
const LINES = 10;

const linkWith = (path, name, value, text) =>
  h("a", { href: linkTo(path, { [name]: encodeURIComponent(value) }) }, text);

const head = (label, limited) => (listing) => [
  !account.value?.enabled &&
    h("p", { class: "caution" }, "Authentication is off: every client may do everything."),
  isRoot() ? filters(listing.search(label)) : h("p", { class: "quiet" }, limited),
];

const none = (listing, noun) =>
  listing.text("search")
    ? nothing("Nothing has such a name.")
    : nothing(
        `No ${noun}s.`,
        isRoot() && [" Add one with ", h("code", null, `coordctl ${noun} add`), "."],
      );

/** Returns a line for each of the first items; `count`: of all, also those that the node has not sent. */
function lines(items, line, whole, count = items.length) {
  const shown = whole ? items : items.slice(0, LINES);
  return [
    shown.map((item) => h("div", null, line(item))),
    count > shown.length && below(`and ${number(count - shown.length)} more`),
  ];
}

/** @type {import("../views/tab_view.js").Tab} */
export const USERS = {
  name: "",
  title: "Users",
  head: head("Filter users", "Only the role root sees other users."),
  read: (listing) => read("/users", listing.query("search")),
  draw({ users, next }, listing) {
    if (!users.length) return [none(listing, "user"), listing.pager(next)];
    const whole = users.length === 1;
    const role = (name) => linkWith("access/roles", "search", name, inLine(name));
    const token = ({ id, description, created }) => [
      h("code", null, id),
      below(clipped(description), description && created && ", ", created && ago(created)),
    ];
    return [
      table("Users", users, ({ name }) => name, [
        { title: "User", cell: ({ name }) => inLine(name) },
        {
          title: "Roles",
          cell: ({ roles }) => (roles.length ? lines(roles, role, whole) : "none"),
        },
        { title: "Password", cell: (user) => (user.has_password ? "set" : "none") },
        { title: "API tokens", cell: ({ tokens }) => lines(tokens, token, whole) },
        {
          title: "More",
          cell: ({ name }) => [
            linkWith("access/check", "user", name, "Check access"),
            isRoot() && linkWith("access/audit", "user", name, "Audit log"),
          ],
          kind: "buttons",
        },
      ]),
      listing.pager(next),
    ];
  },
};

const permissionOf = ({ access, keys }) => [
  badge(access, access === "read" ? "" : "accent"),
  " ",
  keysOf(keys),
];

/** @type {import("../views/tab_view.js").Tab} */
export const ROLES = {
  name: "roles",
  title: "Roles",
  head: head("Filter roles", "These are your roles."),
  read: (listing) => read("/roles", listing.query("search")),
  draw({ roles, next }, listing) {
    const permissionsOf = ({ name, permissions, permission_count: count }) => {
      if (name === "root") return "everything, including administration";
      const whole = roles.length === 1 || name === listing.text("search");
      return count ? lines(permissions, permissionOf, whole, count) : "none";
    };
    return [
      roles.length > 0
        ? table("Roles", roles, ({ name }) => name, [
            {
              title: "Role",
              cell: ({ name }) => linkWith(listing.path, "search", name, inLine(name)),
            },
            { title: "Permissions", cell: permissionsOf },
          ])
        : none(listing, "role"),
      listing.pager(next),
    ];
  },
};
