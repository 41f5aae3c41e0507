/** The merged values that a change of a document would alter, as the node has computed them. */

import { h } from "../lib/dom.js";
import { stringify } from "../lib/json.js";
import { MASK } from "../lib/masking.js";
import { isSealed } from "../lib/sealing.js";
import { masked, revealed } from "../lib/secrets.js";
import { table } from "../lib/table.js";
import { counted, inLine } from "../lib/text.js";
import { DEFAULTS, SHARED } from "./names.js";

const APPLICATIONS_SHOWN = 20;

export const textOfValue = (value) => (typeof value === "string" ? value : stringify(value));

const matters = ({ changes, hidden, fault, repairs }) =>
  changes.length > 0 || hidden.length > 0 || !!fault || repairs;

/**
 * @param {{outcomes: any[], gaps: string[]}} preview
 * @param {string} application The application of the changed document.
 * @param {string} [after] The heading of the new values.
 */
export function showPreview({ outcomes, gaps }, application, after = "After saving") {
  const whom = ({ profiles, label = DEFAULTS.label }) =>
    (application === SHARED ? applicationsIn : profilesIn)(profiles) +
    (label === DEFAULTS.label ? "" : ` with the label ${label}`);
  return h(
    "section",
    { key: "preview", class: "part outcomes", "aria-label": "Merged values" },
    outcomes.filter(matters).map((each) => showOutcome(each, whom(each), after)),
    outcomes
      .filter((each) => !matters(each))
      .map((each) => h("p", { class: "quiet" }, "No value changes for ", inLine(whom(each)), ".")),
    gaps.map((gap) => h("p", { class: "caution" }, inLine(gap))),
  );
}

function profilesIn(profiles) {
  const names = Object.values(profiles).flat();
  return `the ${names.length > 1 ? "profiles" : "profile"} ${names.join(", ")}`;
}

function applicationsIn(profiles) {
  const named = Object.keys(profiles).filter((name) => name !== SHARED);
  const describe = (name, title = name) => `${title} (${profiles[name].join(", ")})`;
  const more = named.length - APPLICATIONS_SHOWN;
  return [
    ...named.slice(0, APPLICATIONS_SHOWN).map((name) => describe(name)),
    ...(more > 0 ? [counted(more, "more application")] : []),
    ...(SHARED in profiles ? [describe(SHARED, "applications without documents")] : []),
  ].join(", ");
}

function showOutcome({ changes, hidden, more, fault, repairs }, whom, after) {
  return [
    h("h3", null, "For ", inLine(whom)),
    fault && h("p", { class: "fault" }, "Programs can't use the result: ", inLine(fault)),
    repairs && h("p", null, "The current documents can't be merged. This change repairs that."),
    changes.length > 0 &&
      h(
        "div",
        null,
        table(`Values for ${whom}`, changes, (_, index) => index, [
          { title: "Name", cell: ({ name }) => h("code", null, inLine(name)) },
          { title: "Now", cell: (each) => showValue(each, "before", "after") },
          {
            title: after,
            cell: (each) => [showValue(each, "after", "before"), showVariables(each)],
          },
        ]),
      ),
    [...Map.groupBy(hidden, ({ by }) => by)].map(([by, names]) =>
      h(
        "p",
        { class: "caution" },
        "The change of ",
        h("code", null, inLine(names.map(({ name }) => name).join(", "))),
        " is hidden, because ",
        h("code", null, inLine(by)),
        " takes precedence.",
      ),
    ),
    more > 0 && h("p", { class: "cut" }, `And ${counted(more, "more change")}.`),
  ];
}

/** Returns what a text field gets, before or after a change. */
const textAt = (change, side) => change[`${side}_text`] ?? textOfValue(change[side]);

/**
 * Shows one side of a change as it is written, and also as a program without a type gets it, if that differs.
 * A text gets quotes if it is empty, or if it would look the same as the `other` side, like "80" and 80.
 */
function showValue(change, side, other) {
  const value = change[side];
  if (value === undefined) return h("i", { class: "quiet" }, "not set");
  const text = textAt(change, side);
  const unclear = typeof value === "string" && (!text || text === textAt(change, other));
  const written = unclear ? stringify(value) : text;
  // Only the node knows which values get a secret through a placeholder.
  const hidden =
    isSealed(textAt(change, other) ?? "") && !isSealed(text) ? MASK : change[`${side}_masked`];
  const shown = (!revealed.value && hidden) || masked(change.name, written);
  const parsed = textOfValue(value);
  // JavaScript drops the fraction of 1.0.
  const differs = shown === written && text !== parsed && text !== `${parsed}.0`;
  return [
    h("code", null, inLine(shown)),
    differs && h("span", { class: "quiet" }, ` (${parsed} without a type)`),
  ];
}

const showVariables = ({ variables }) =>
  variables &&
  h("span", { class: "quiet" }, " (needs ", inLine(variables.join(", ")), " in the environment)");
