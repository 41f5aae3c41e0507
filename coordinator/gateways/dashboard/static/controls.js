/** Buttons that change data. They are hidden or disabled when the change could not succeed, and act once. */

import { h } from "./lib/dom.js";
import { hindrance } from "./server/connection.js";

// The second click of a double click would repeat a change, or press the button that the first click has put there.
// Buttons that only change the view, such as those that turn pages, may be clicked as fast as the user likes.
window.addEventListener(
  "click",
  (event) => {
    const button = /** @type {Element} */ (event.target).closest("button");
    if (event.detail < 2 || !button) return;
    if (button.type === "button" && !button.matches("[data-changes], .primary, .danger")) return;
    event.preventDefault();
    event.stopPropagation();
  },
  { capture: true },
);

/**
 * Returns a button that changes data, or null unless `allowed`. It is disabled while the node is stale or unreachable.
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

/** Returns the badge that replaces the buttons for a user without write access. */
export const readOnly = () => h("span", { class: "badge" }, "read only");
