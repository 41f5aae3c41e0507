/** The maintenances of instances that are absent, with the buttons that end them. */

import { changeButton } from "../controls.js";
import { attempt, notify } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { maskedText } from "../lib/secrets.js";
import { clipped, part, table } from "../lib/table.js";
import { ago, inLine } from "../lib/text.js";
import { change, read } from "../server/api.js";
import { secondary, showMissing } from "../server/secondary.js";
import { instancePath } from "./actions.js";
import { serviceLink } from "./table.js";

const TITLE = "Absent and in maintenance";
const SHOWN_MAX = 50;

/** @param {string} [service] Without it, the maintenances of all services are read. */
export const readAbsent = (service) =>
  secondary(
    "The maintenance of absent instances",
    read("/decisions", {
      unmatched: true,
      state: "maintenance",
      service: service && encodeURIComponent(service),
      limit: SHOWN_MAX,
    }),
    { decisions: [] },
  );

/**
 * @param {any} found the result of `readAbsent`
 * @param {() => unknown} changed
 */
export function absentList({ decisions, next, missing }, changed) {
  const end = async ({ service, id }) => {
    await change("POST", `${instancePath(service, id)}/state`, {
      state: "up",
      ends: ["maintenance"],
    });
    await changed();
    notify(`The maintenance of ${id} has ended.`);
  };
  const button = (each) =>
    changeButton(
      each.may_end,
      {
        class: "small",
        "aria-label": `End maintenance of ${each.id}`,
        onclick: () => attempt(() => end(each)),
      },
      "End maintenance",
    );
  if (!decisions.length) return showMissing(missing);
  return part(
    TITLE,
    h("p", { class: "quiet" }, "These instances get no calls when they return."),
    table(TITLE, decisions, ({ service, id, place }) => `${service}/${id}/${place}`, [
      { title: "Instance", cell: ({ id, place }) => clipped(place ? `${id} at ${place}` : id) },
      { title: "Service", cell: ({ service }) => serviceLink(service) },
      { title: "Reason", cell: ({ note }) => note && clipped(maskedText(note)) },
      { title: "By", cell: ({ author }) => author && inLine(author) },
      { title: "Left", cell: (each) => ago(each.unmatched_since), kind: "short" },
      { title: "Actions", cell: button, kind: "buttons" },
    ]),
    next && h("p", { class: "quiet" }, `Only the first ${SHOWN_MAX} are shown.`),
  );
}
