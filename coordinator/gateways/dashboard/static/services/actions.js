/** What an operator does with an instance: drain it, start or end its maintenance, remove it. */

import { changeButton } from "../controls.js";
import { ask, attempt, notify } from "../lib/dialog.js";
import { change } from "../server/api.js";
import { isTakenOut } from "./wording.js";

/**
 * Returns the buttons for an instance.
 *
 * @param {string} service
 * @param {any} instance
 * @param {() => unknown} changed
 */
export function instanceButtons(service, instance, changed) {
  const { id } = instance;
  const path = `/services/${encodeURIComponent(service)}/${encodeURIComponent(id)}`;
  const send = (method, end, document) =>
    attempt(async () => {
      await change(method, path + end, document);
      await changed();
    });
  const takeOut = async (state, title, text, action) => {
    const fields = [{ name: "reason", label: "Reason, for others", placeholder: "optional" }];
    const answer = await ask(title, text, action, { fields });
    if (answer) send("POST", "/state", { state, reason: answer.reason });
  };
  const drain = () =>
    takeOut(
      "draining",
      `Drain ${id}`,
      "It finishes its current work and gets no new work.",
      "Drain",
    );
  const maintain = () =>
    takeOut(
      "maintenance",
      `Put ${id} into maintenance`,
      "It gets no work until you resume it.",
      "Start maintenance",
    );
  const remove = async () => {
    const answer = await ask(
      `Remove ${id}`,
      "Callers no longer find it. If its program still runs, it may register again; to take it out of service, drain it.",
      "Remove",
      { danger: true },
    );
    if (answer && (await send("DELETE", ""))) notify(`${id} is removed.`);
  };
  const button = (allowed, label, onclick, kind = "") =>
    changeButton(
      allowed,
      { class: `small ${kind}`, "aria-label": `${label} ${id}`, onclick },
      label,
    );
  const { may_set_state: maySet, may_remove: mayRemove } = instance;
  return [
    isTakenOut(instance)
      ? button(maySet, "Resume", () => send("POST", "/state", { state: "up" }))
      : [button(maySet, "Drain", drain), button(maySet, "Maintenance", maintain)],
    button(mayRemove, "Remove", remove, "danger"),
  ];
}
