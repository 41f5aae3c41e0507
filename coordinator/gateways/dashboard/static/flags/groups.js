/** Shows the percentage of users who get each variant of a flag, as the node calculates it. */

import { h } from "../lib/dom.js";
import { maskedText, shownOnce } from "../lib/secrets.js";
import { counted, inLine } from "../lib/text.js";
import { describe } from "./rules.js";
import { listLengths } from "./value_lists.js";

/** The maximum number of characters shown of a condition. */
const CONDITION_LENGTH = 300;
const COLOURS = 5;

/** @typedef {{when?: any, shares?: {variant: string | null, percent: number}[]}} Group */

/** Formats a percentage with at most two decimals, but never rounds it to 0 or 100. */
function percentOf(percent) {
  const rounded = Number(percent.toFixed(2));
  return `${rounded === 0 || rounded === 100 ? percent : rounded} %`;
}

const nameOf = (variant) => variant ?? "the default of each program";

export const showCondition = (when) =>
  shownOnce(() => {
    const text = maskedText(describe(when));
    return h(
      "code",
      null,
      inLine(text.slice(0, CONDITION_LENGTH)),
      text.length > CONDITION_LENGTH && " …",
      listLengths(when).map((length) => ` (${counted(length, "value")})`),
    );
  });

/**
 * Returns a sentence that says which variants go to the users who meet no condition.
 * @param {Group[]} groups
 */
export function sentenceOf(groups) {
  const shares = groups.at(-1)?.shares;
  if (!shares) return "What users get depends on their attributes.";
  const parts = shares.map(
    ({ variant, percent }) => `${percentOf(percent)} get ${nameOf(variant)}`,
  );
  return `${groups.length > 1 ? "Of the users who meet no condition, " : ""}${parts.join(", ")}.`;
}

/** @param {Group[]} groups */
export function showGroups(groups) {
  const variants = [
    ...new Set(groups.flatMap(({ shares = [] }) => shares.map((each) => each.variant))),
  ].sort();
  const colour = (variant) => `colour-${variants.indexOf(variant) % COLOURS}`;
  const title = (when, index) =>
    when === undefined
      ? index
        ? "Everybody else"
        : "All users"
      : [index ? "Else, if " : "If ", showCondition(when)];
  const showShares = (shares) => [
    h(
      "div",
      { class: "bar" },
      shares.map(({ variant, percent }) =>
        h("span", { class: colour(variant), style: { "flex-grow": String(percent) } }),
      ),
    ),
    h(
      "ul",
      { class: "shares" },
      shares.map(({ variant, percent }) =>
        h(
          "li",
          null,
          h("span", { class: `dot ${colour(variant)}` }),
          h("span", null, `${percentOf(percent)} get `, h("b", null, inLine(nameOf(variant)))),
        ),
      ),
    ),
  ];
  return h(
    "ol",
    { class: "answers", "aria-label": "Who gets what" },
    groups.map((group, index) =>
      h(
        "li",
        null,
        h("p", null, title(group.when, index)),
        group.shares
          ? showShares(group.shares)
          : h("p", { class: "quiet" }, "The rule decides by their attributes."),
      ),
    ),
  );
}
