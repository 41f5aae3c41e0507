/** Helpers that the pages of users and of roles share. */

import { changeButton } from "../controls.js";
import { h } from "../lib/dom.js";
import { below } from "../lib/table.js";
import { number } from "../lib/text.js";
import { linkTo } from "../routes.js";
import { account, isRoot } from "../server/account.js";
import { filters } from "../views/listing.js";

/** The maximum number of items that one table cell lists. */
const LINES = 5;

export const linkWith = (path, name, value) => linkTo(path, { [name]: encodeURIComponent(value) });

/** Returns the parameters that name a user or a role in a request. */
export const named = (name) => ({ name: encodeURIComponent(name) });

/** Returns whether a user or role is `root` while authentication is on, and so can't be deleted. */
export const isProtected = (name) => name === "root" && account.value?.enabled;

/** Returns a button that is shown only to users with the role `root`. */
export const rootButton = (text, onclick, properties = {}) =>
  changeButton(isRoot(), { onclick, ...properties }, text);

/** Returns the function that draws the header of the user or role list. Users without `root` see the text `limited`. */
export const headOf = (noun, limited, add) => (listing) => [
  !account.value?.enabled &&
    h("p", { class: "caution" }, "Authentication is off: every client may do everything."),
  isRoot()
    ? filters(listing.search(`Filter ${noun}s`), rootButton(`Add a ${noun}`, add))
    : h("p", { class: "quiet" }, limited),
];

/** Returns a line for each of the first `LINES` items, and a count of the rest. */
export const lines = (items, line) => [
  items.slice(0, LINES).map((item) => h("div", null, line(item))),
  items.length > LINES && below(`and ${number(items.length - LINES)} more`),
];

/** Returns a heading with buttons beside it. */
export const heading = (title, ...buttons) =>
  h("div", { class: "heading" }, h("h2", null, title), h("div", { class: "actions" }, buttons));

/** Returns a part of the page of a user or a role. */
export const section = (title, button, ...content) =>
  h(
    "section",
    { key: title, class: "part" },
    h("div", { class: "heading" }, h("h3", null, title), button),
    content,
  );
