/** Copies, renames, exports and imports a key, or all keys with a prefix. */

import { ask, attempt, notify, showDialog } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { keyFields, keyFromText, keyToUrl, textOfKey } from "../lib/keys.js";
import { counted, number, showKey } from "../lib/text.js";
import { change, send, urlOf } from "../server/api.js";

/**
 * Asks for a new name, and copies or renames. Returns that name; null: nothing was done.
 *
 * @param {string} from a key, or a prefix that ends with a slash
 * @param {{move: boolean}} options `move`: delete the keys under their old names
 */
export async function copyKeys(from, { move }) {
  const below = from.endsWith("/");
  const answer = await ask(
    move ? "Rename" : "Copy",
    [
      below ? "All keys below " : "The key ",
      h("code", null, showKey(from)),
      move
        ? " get a new name, in one step."
        : " are copied, in one step.".replace("are", below ? "are" : "is"),
      " Existing keys are not overwritten.",
    ],
    move ? "Rename" : "Copy",
    { fields: [{ name: "to", label: "New name", value: textOfKey(from) ?? "", code: true }] },
  );
  if (!answer?.to) return null;
  const typed = keyFromText(answer.to);
  const to = below && !typed.endsWith("/") ? `${typed}/` : typed;
  let keys = 0;
  let leftOut = 0;
  const done = await attempt(async () => {
    const document = { ...keyFields(from, "from"), ...keyFields(to, "to"), move };
    ({ keys, left_out: leftOut } = await change("POST", "/copy", document));
  });
  if (!done) return null;
  const rest = leftOut ? `; ${number(leftOut)} of sessions left out` : "";
  notify(`${counted(keys, "key")} ${move ? "renamed" : "copied"}${rest}.`);
  return to;
}

/**
 * Lets the browser save all keys with a prefix in a file.
 *
 * @param {string} prefix
 */
export async function exportKeys(prefix) {
  const format = await showDialog("Export", (close) => [
    h("p", null, "All keys below ", h("code", null, showKey(prefix)), " are saved in a file."),
    h(
      "footer",
      null,
      h("button", { type: "button", onclick: () => close("csv") }, "CSV, for spreadsheets"),
      h(
        "button",
        { type: "button", class: "primary", autofocus: true, onclick: () => close("json") },
        "JSON lines, for import",
      ),
    ),
  ]);
  if (!format) return;
  await attempt(async () => {
    const csv = format === "csv" ? "csv" : null;
    const response = await send(urlOf("/export", { prefix: keyToUrl(prefix), format: csv }));
    const link = document.createElement("a");
    link.href = URL.createObjectURL(await response.blob());
    const name = (textOfKey(prefix) ?? "").replace(/[^\w.-]+/g, "-").replace(/^-|-$/g, "");
    link.download = `${name || "keys"}.${csv ?? "jsonl"}`;
    link.click();
    setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
  });
}

/**
 * Asks for a file, and imports its keys in one transaction.
 *
 * @param {string} prefix
 */
export async function importKeys(prefix) {
  let file = /** @type {File | null} */ (null);
  let replace = false;
  const answer = await showDialog("Import", (close) =>
    h(
      "form",
      {
        onsubmit: (event) => {
          event.preventDefault();
          close("yes");
        },
      },
      h(
        "p",
        null,
        "All keys of an export are written below ",
        h("code", null, showKey(prefix)),
        ", in one step.",
      ),
      h(
        "label",
        null,
        "File with JSON lines or CSV, or from Consul or etcd",
        h("input", {
          type: "file",
          accept: ".jsonl,.json,.ndjson,.csv",
          required: true,
          onchange: (event) => (file = event.target.files[0]),
        }),
      ),
      h(
        "label",
        { class: "check" },
        h("input", { type: "checkbox", onchange: (event) => (replace = event.target.checked) }),
        "Delete keys that are not in the file",
      ),
      h(
        "footer",
        null,
        h("button", { type: "button", onclick: () => close() }, "Cancel"),
        h("button", { class: "primary" }, "Import"),
      ),
    ),
  );
  if (!answer || !file) return;
  const body = file;
  await attempt(async () => {
    const url = urlOf("/import", { prefix: keyToUrl(prefix), replace: replace ? 1 : null });
    const result = await (await send(url, { method: "POST", body })).json();
    const deleted = result.deleted ? `, ${number(result.deleted)} deleted` : "";
    const leftOut = result.left_out ? `, ${number(result.left_out)} left out` : "";
    notify(`${counted(result.written, "key")} imported${deleted}${leftOut}.`);
  });
}
