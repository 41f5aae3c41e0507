/** Dialogs that change users and roles. A form stays open, with what was typed, until the node accepts it. */

import { confirmChange } from "../confirm.js";
import { notify, showDialog } from "../lib/dialog.js";
import { h, render } from "../lib/dom.js";
import { read } from "../server/api.js";
import { named } from "./accounts.js";

/**
 * @typedef {import("../lib/dom.js").Child} Child
 * @typedef {object} Fields
 * @property {Record<string, any>} values
 * @property {(label: string, name: string, properties?: object) => Child} text
 * @property {(label: string, name: string, options: string[][]) => Child} choice Each option is [value, text].
 * @property {(label: string, name: string) => Child} check
 */

/**
 * Shows a form. Returns the result of `send`, or null if the user cancels.
 * @template Result
 * @param {string} title
 * @param {string} action The label of the submit button.
 * @param {(fields: Fields) => Child} draw
 * @param {(values: Record<string, any>) => Promise<Result>} send If it throws, the form shows the error.
 * @returns {Promise<Result | null>}
 */
export async function fillIn(title, action, draw, send) {
  const form = document.createElement("form");
  form.className = "account-form";
  const values = /** @type {Record<string, any>} */ ({});
  let [failure, close] = ["", () => {}];
  let sending = /** @type {Promise<Result | null> | null} */ (null);
  const setting = (name, property) => (event) => {
    values[name] = event.target[property];
    update();
  };
  /** @type {Fields} */
  const fields = {
    values,
    text: (label, name, properties) =>
      h(
        "label",
        { key: name },
        label,
        h("input", {
          value: (values[name] ??= ""),
          required: true,
          autocapitalize: "none",
          autocomplete: "off",
          spellcheck: "false",
          oninput: setting(name, "value"),
          ...properties,
        }),
      ),
    choice: (label, name, options) =>
      h(
        "label",
        { key: name },
        label,
        h(
          "select",
          { value: (values[name] ??= options[0][0]), onchange: setting(name, "value") },
          options.map(([value, text]) => h("option", { value }, text)),
        ),
      ),
    check: (label, name) =>
      h(
        "label",
        { key: name, class: "check" },
        h("input", { type: "checkbox", onchange: setting(name, "checked") }),
        label,
      ),
  };
  const update = () =>
    render(
      form,
      draw(fields),
      h("p", { key: "failure", class: "form-failure", role: "alert" }, failure || null),
      h(
        "footer",
        { key: "footer" },
        h("button", { type: "button", onclick: () => close() }, "Cancel"),
        h("button", { class: "primary", "aria-disabled": sending !== null }, action),
      ),
    );
  const submit = async () => {
    try {
      const result = await send(values);
      close();
      return result;
    } catch (error) {
      failure = /** @type {Error} */ (error).message;
      sending = null;
      if (form.isConnected) update();
      else notify(failure, { failed: true });
      return null;
    }
  };
  form.onsubmit = (event) => {
    event.preventDefault();
    failure = "";
    sending ??= submit();
    update();
  };
  update();
  form.querySelector("input, select")?.setAttribute("autofocus", "");
  await showDialog(title, (closing) => {
    close = closing;
    return form;
  });
  // Closing the dialog does not cancel a request in flight, so wait for its result.
  return sending;
}

/** @typedef {Omit<import("../confirm.js").Preview, "etag">} Description */

/**
 * Asks for confirmation, and then deletes a user or role or revokes some of its rights; see `confirmChange`.
 * @param {string} name
 * @param {"users" | "roles"} kind
 * @param {string} account The name of the user or role.
 * @param {(found: any) => Description | Promise<Description>} describe
 */
export const confirmAccount = (name, kind, account, describe) =>
  confirmChange(name, async () => {
    const query = { ...named(account), grants: kind === "roles" ? true : null };
    const [found] = (await read(`/${kind}`, query))[kind];
    if (!found) throw new Error(`${account} has been deleted meanwhile.`);
    return { danger: true, etag: found.etag, ...(await describe(found)) };
  });
