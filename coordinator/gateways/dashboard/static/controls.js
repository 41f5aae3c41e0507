/** Controls for changes, which are only offered if they can work. */

import { h } from "./lib/dom.js";
import { hindrance } from "./server/connection.js";

/**
 * Returns a button that changes something: none for a user who may not, and a disabled one while the cluster can't.
 *
 * @param {boolean} allowed
 * @param {Record<string, any>} properties
 * @param {...import("./lib/dom.js").Child} children
 */
export function changeButton(allowed, properties, ...children) {
  if (!allowed) return null;
  const title = hindrance();
  const state = title && { disabled: true, title };
  return h("button", { type: "button", "data-changes": true, ...properties, ...state }, children);
}

/** Returns what stands in place of the buttons that a user does not get. */
export const readOnly = () => h("span", { class: "badge" }, "read only");
