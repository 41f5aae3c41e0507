/** Asks what a change of a flag would do, before it is made. */

import { checkEntry } from "../keys/entry.js";
import { toUtf8 } from "../lib/bytes.js";
import { showDialog } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { keyFromText } from "../lib/keys.js";
import { showGroups } from "./groups.js";
import { PREFIX } from "./list.js";

/**
 * Shows who would get what with a changed definition. Returns those groups if the user agrees; null if not. Throws an error if
 * the definition can't be used.
 *
 * @param {any} flag
 * @param {any} changes the fields of its definition that change
 * @param {string} title
 * @param {string} [remark]
 */
export async function confirmDefinition(flag, changes, title, remark = "") {
  const { fault, groups = [] } = await checkEntry(
    keyFromText(PREFIX + flag.key),
    toUtf8(JSON.stringify({ ...flag.definition, targeting: flag.rule, ...changes })),
  );
  if (fault) throw new Error(fault);
  let when = flag.state === "DISABLED" ? "Once the flag is enabled:" : "Within milliseconds:";
  if (flag.switched_off) when = "Once the flag is switched on:";
  const answer = await showDialog(title, (close) => [
    remark && h("p", { class: "warning-text" }, remark),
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
