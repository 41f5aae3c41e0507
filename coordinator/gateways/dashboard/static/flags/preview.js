/** Asks what a change of a flag would do, before it is made. */

import { checkEntry } from "../keys/entry.js";
import { toUtf8 } from "../lib/bytes.js";
import { showDialog } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { keyFromText } from "../lib/keys.js";
import { showGroups } from "./groups.js";
import { PREFIX } from "./list.js";

/**
 * Shows who would get what with a definition. Returns those groups if the user agrees; null if not. Throws an error if
 * the definition can't be used.
 *
 * @param {string} name
 * @param {any} definition
 * @param {string} title
 * @param {string} [remark]
 */
export async function confirmDefinition(name, definition, title, remark = "") {
  const { fault, groups = [] } = await checkEntry(
    keyFromText(PREFIX + name),
    toUtf8(JSON.stringify(definition)),
  );
  if (fault) throw new Error(fault);
  const when =
    definition.state === "DISABLED" ? "Once the flag is turned on:" : "Within milliseconds:";
  const answer = await showDialog(title, (close) => [
    remark && h("p", { class: "doubt" }, remark),
    h("p", null, when),
    h("div", null, showGroups(groups)),
    h(
      "footer",
      null,
      h("button", { type: "button", onclick: () => close() }, "Cancel"),
      h(
        "button",
        { type: "button", class: "primary", autofocus: true, onclick: () => close("yes") },
        "Change",
      ),
    ),
  ]);
  return answer === "yes" ? groups : null;
}
