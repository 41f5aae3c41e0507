/** Links to sessions and locks. */

import { h } from "../lib/dom.js";
import { clipped } from "../lib/table.js";
import { linkTo } from "../routes.js";

/**
 * @param {string} id
 * @param {"locks"} [from] The list to which the session's page leads back, if not that of sessions.
 */
export const sessionLink = (id, from) =>
  h("a", { class: "code", href: linkTo("sessions", { id, from }) }, id);

export const lockLink = ({ name, path }) =>
  h("a", { href: linkTo("sessions/locks", { path: encodeURIComponent(path) }) }, clipped(name));
