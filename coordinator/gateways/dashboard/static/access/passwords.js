/** The dialogs that change passwords. */

import { notify } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { change } from "../server/api.js";
import { credentials } from "../server/credentials.js";
import { fillIn } from "./form.js";

/**
 * Returns the two fields for a new password.
 * @param {import("./form.js").Fields} fields
 */
export function passwordFields({ text }, label = "Password") {
  const hidden = { type: "password", autocomplete: "new-password" };
  return [text(label, "password", hidden), text("The same again", "again", hidden)];
}

/** @param {Record<string, any>} values */
export function passwordIn({ password, again }) {
  if (password !== again) throw new Error("The two passwords differ.");
  return password;
}

/** Lets the user change the own password. This browser stays logged in. */
export async function changeOwnPassword() {
  const done = await fillIn(
    "Change your password",
    "Change",
    (fields) => [
      h("p", null, "You stay logged in here. Your other logins end."),
      fields.text("Old password", "old", { type: "password", autocomplete: "current-password" }),
      passwordFields(fields, "New password"),
    ],
    async (values) => {
      const body = { old_password: values.old, password: passwordIn(values) };
      // A user who came with a certificate has no login to renew.
      const renews = Boolean(credentials.token);
      const request = change("POST", "/me/password", body, {}, { replacesToken: true });
      const kept = request.then(({ token }) => renews && credentials.keep(token));
      credentials.replacing = kept.catch(() => {}).finally(() => (credentials.replacing = null));
      await kept;
      return true;
    },
  );
  if (done) notify("The password is changed.");
}
