/** Links to sessions and locks. */

import { h } from "../lib/dom.js";
import { clipped } from "../lib/table.js";
import { linkTo } from "../routes.js";

/** @param {string} id */
export const sessionLink = (id) => h("a", { class: "code", href: linkTo("sessions", { id }) }, id);

export const lockLink = ({ name, path }) =>
  h("a", { href: linkTo("sessions/locks", { path: encodeURIComponent(path) }) }, clipped(name));
