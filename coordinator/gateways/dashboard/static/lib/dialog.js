/** Dialogs and short notices. */

import { h, render } from "./dom.js";
import { icon } from "./icons.js";

const NOTICE_MS = 6000;

/**
 * Shows a dialog until it is closed. Returns what closed it: the value of the button, or an empty string.
 *
 * @param {string} title
 * @param {(close: (result?: string) => void) => import("./dom.js").Child} draw
 * @param {{wide?: boolean}} [options]
 * @returns {Promise<string>}
 */
export function showDialog(title, draw, { wide = false } = {}) {
  const dialog = document.createElement("dialog");
  dialog.className = wide ? "wide" : "";
  dialog.setAttribute("aria-label", title);
  const close = (result = "") => dialog.close(result);
  render(
    dialog,
    h(
      "header",
      null,
      h("h2", null, title),
      h(
        "button",
        { type: "button", class: "plain", "aria-label": "Close", onclick: () => close() },
        icon("close"),
      ),
    ),
    draw(close),
  );
  // A click on the area around the dialog is one on the dialog itself.
  dialog.onmousedown = (event) => {
    if (event.target === dialog) close();
  };
  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.onclose = () => {
      dialog.remove();
      resolve(dialog.returnValue);
    };
  });
}

/**
 * @typedef {object} Field
 * @property {string} name
 * @property {string} label
 * @property {string} [value]
 * @property {string} [placeholder]
 * @property {boolean} [code] whether it is a name of a key
 */

/**
 * Asks whether to do something, and for what it needs. Returns the values of the fields; null: don't do it.
 *
 * @param {string} title
 * @param {import("./dom.js").Child} text
 * @param {string} action the label of the button that agrees
 * @param {{danger?: boolean, fields?: Field[]}} [options]
 * @returns {Promise<Record<string, string> | null>}
 */
export async function ask(title, text, action, { danger = false, fields = [] } = {}) {
  const values = Object.fromEntries(fields.map((field) => [field.name, field.value ?? ""]));
  const answer = await showDialog(title, (close) =>
    h(
      "form",
      {
        onsubmit: (event) => {
          event.preventDefault();
          close("yes");
        },
      },
      h("p", null, text),
      fields.map((field, index) =>
        h(
          "label",
          null,
          field.label,
          h("input", {
            class: field.code ? "code" : null,
            value: field.value ?? "",
            placeholder: field.placeholder,
            autocapitalize: "none",
            spellcheck: "false",
            autofocus: index === 0,
            oninput: (event) => (values[field.name] = event.target.value),
          }),
        ),
      ),
      h(
        "footer",
        null,
        h("button", { type: "button", onclick: () => close() }, "Cancel"),
        h("button", { class: danger ? "danger" : "primary", autofocus: !fields.length }, action),
      ),
    ),
  );
  return answer === "yes" ? values : null;
}

/**
 * Tells the user what happened, for a few seconds.
 *
 * @param {import("./dom.js").Child} text
 * @param {{failed?: boolean}} [options]
 */
export function notify(text, { failed = false } = {}) {
  const notice = document.createElement("div");
  notice.className = failed ? "notice failed" : "notice";
  const remove = () => notice.remove();
  render(
    notice,
    h("p", null, text),
    h(
      "button",
      { type: "button", class: "plain", "aria-label": "Close", onclick: remove },
      icon("close"),
    ),
  );
  document.getElementById("notices")?.append(notice);
  setTimeout(remove, failed ? 2 * NOTICE_MS : NOTICE_MS);
}

/**
 * Runs a change, and tells the user if it fails. Returns whether it succeeded.
 *
 * @param {() => Promise<unknown>} work
 */
export async function attempt(work) {
  try {
    await work();
    return true;
  } catch (error) {
    notify(/** @type {Error} */ (error).message, { failed: true });
    return false;
  }
}
