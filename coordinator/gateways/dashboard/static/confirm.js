/** The dialog that previews a change, and makes it only if the data is still what the preview showed. */

import { showFailure, showForm } from "./lib/dialog.js";
import { h } from "./lib/dom.js";
import { change, Failure } from "./server/api.js";

/** The reasons with which the node refuses a change whose preview is outdated. */
const OUTDATED = ["OUTDATED", "REVISION_MISMATCH", "SOURCE_CHANGED", "COMPACTED"];

/**
 * @typedef {import("./lib/dom.js").Child} Child
 * @typedef {object} Preview
 * @property {string} title
 * @property {Child} [text] The first paragraph.
 * @property {Child} [details] The content after the first paragraph.
 * @property {string} action The label of the button that confirms.
 * @property {boolean} [danger]
 * @property {boolean} [wide]
 * @property {boolean} [wary] Whether the focus starts at the top, so that a long preview opens at its beginning.
 * @property {import("./lib/dialog.js").Field[]} [fields]
 * @property {string | number | null} etag The entity tag or revision of what is shown. It is null only if the route
 *   takes its condition in the request itself.
 * @property {(write: typeof change, values: Record<string, string>) => Promise<unknown>} apply Makes the change with
 *   `write`, which sends `etag` in If-Match.
 */

/** Returns the error with which `apply` asks for a new preview. */
export const outdated = () => new Failure(412, { reason: "OUTDATED" });

/** Returns a warning for a preview. */
export const caution = (...text) => h("p", { class: "caution", role: "alert" }, text);

/** Returns whether other input might avoid an error, which it can't after an ended login or a node failure. */
const isCorrectable = (error) =>
  !(error instanceof Failure) ||
  (error.status >= 400 && error.status < 500 && error.status !== 401);

/**
 * Shows a preview, and applies it if the user confirms. If the node refuses it as outdated, shows a new preview, with
 * what the user has typed. After a mistake in a field, shows the same preview with the error.
 * Returns whether the change was made.
 *
 * @param {string} name Identifies the dialog. Each name needs a row in tests/dashboard/test_confirmations.py.
 * @param {() => Promise<Preview>} load Reads the current data. It throws if the change is no longer possible.
 * @param {(error: any) => void} [failed] Reports any other error.
 */
export async function confirmChange(name, load, failed = showFailure) {
  const typed = {};
  try {
    let preview = await load();
    // A double click on a button calls this function twice; show only one dialog.
    if (document.querySelector("dialog[open]")) return false;
    let again = false;
    let mistake = "";
    for (;;) {
      const { title, text, details, action, etag, apply, ...options } = preview;
      const content = h(
        "div",
        { class: "stack", "data-preview": name },
        again &&
          caution(
            h("b", null, "This has changed meanwhile, so nothing was done."),
            " Check it again.",
          ),
        text && h("p", null, text),
        details,
        mistake && h("p", { class: "fault", role: "alert" }, mistake),
      );
      const values = await showForm(title, content, action, {
        ...options,
        typed,
        wary: again || options.wary,
      });
      if (!values) return false;
      const headers = etag === null ? undefined : { "If-Match": `"${etag}"` };
      try {
        await apply(
          (method, path, body, query) => change(method, path, body, query, { headers }),
          values,
        );
        return true;
      } catch (error) {
        again = error instanceof Failure && OUTDATED.includes(error.reason);
        mistake = again ? "" : /** @type {Error} */ (error).message;
        if (again) preview = await load();
        else if (!options.fields?.length || !isCorrectable(error)) throw error;
      }
    }
  } catch (error) {
    failed(error);
    return false;
  }
}
