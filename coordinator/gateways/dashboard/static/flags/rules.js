/** Converts common targeting rules to rows of a form and back, and describes conditions in words. */

import { numberIn, stringify } from "../lib/json.js";
import { textOfValues, valuesIn, valuesOf, withNumbers } from "./value_lists.js";

/**
 * @typedef {{attribute: string, test: string, value: string}} Condition `test` is a key of `TESTS`.
 * @typedef {{conditions: Condition[], variant: string}} Row users who meet all conditions get the variant
 */

export const ONE_OF = "is one of";

const isText = (value) => typeof value === "string";
const asText = {
  // An input field drops line breaks, and `write` trims the spaces that come with pasted values. So a text with a line
  // break or surrounding spaces can only be edited as JSON.
  read: (value) => (isText(value) && !/^\s|[\r\n]|\s$/.test(value) ? value : null),
  write: (text) => text.trim(),
};
const asNumber = {
  read: (value) => (typeof value === "number" || value instanceof Number ? String(value) : null),
  // Input that is not a number stays text, which `faultIn` reports.
  write: (text) => numberIn(text.trim()) ?? text,
};
const asList = {
  read(list) {
    const values = valuesOf(list);
    return values && textOfValues(values);
  },
  // The id of a user is always a string, so its list needs no numbers.
  write: (text, attribute) =>
    attribute === "targetingKey" ? valuesIn(text) : withNumbers(valuesIn(text)),
};
const asConstant = (constant) => ({
  read: (value) => (value === constant ? "" : null),
  write: () => constant,
  fixed: true,
});

/**
 * The comparisons that the form offers, by label.
 *
 * `middle` is an argument between the attribute and the value. `fixed` means that the user enters no value.
 * @type {Record<string, {operator: string, middle?: string, fixed?: boolean, read: Function, write: Function}>}
 */
export const TESTS = {
  is: { operator: "==", ...asText },
  "is not": { operator: "!=", ...asText },
  [ONE_OF]: { operator: "in", ...asList },
  "starts with": { operator: "starts_with", ...asText },
  "ends with": { operator: "ends_with", ...asText },
  "is true": { operator: "==", ...asConstant(true) },
  "is false": { operator: "==", ...asConstant(false) },
  "is at least": { operator: ">=", ...asNumber },
  "is less than": { operator: "<", ...asNumber },
  "is a version from": { operator: "sem_ver", middle: ">=", ...asText },
  "is a version before": { operator: "sem_ver", middle: "<", ...asText },
};

/** Returns the arguments of a rule, or null unless the rule is this operator with a list of arguments. */
function argumentsOf(rule, operator) {
  const only = rule && typeof rule === "object" && Object.keys(rule).length === 1;
  return only && Array.isArray(rule[operator]) ? rule[operator] : null;
}

/** @returns {Condition | null} */
function conditionOf(rule) {
  for (const [test, { operator, middle, read }] of Object.entries(TESTS)) {
    const given = argumentsOf(rule, operator);
    if (given?.length !== (middle ? 3 : 2) || (middle && given[1] !== middle)) continue;
    const [attribute, value] = [given[0]?.var, read(given.at(-1))];
    if (asText.read(attribute) !== null && value !== null) return { attribute, test, value };
  }
  return null;
}

/** @returns {Condition[] | null} */
function conditionsOf(rule) {
  const found = (argumentsOf(rule, "and") ?? [rule]).map(conditionOf);
  return found.length && found.every((each) => each !== null) ? found : null;
}

/**
 * Returns the rows of a rule, or null if the form can't represent the rule.
 * @returns {Row[] | null}
 */
export function rowsOf(rule) {
  if (rule === null || stringify(rule) === "{}") return [];
  const given = argumentsOf(rule, "if");
  if (!given || (given.length % 2 && given.at(-1) !== null)) return null;
  const rows = [];
  for (let at = 0; at + 1 < given.length; at += 2) {
    const conditions = conditionsOf(given[at]);
    if (!conditions || !isText(given[at + 1])) return null;
    rows.push({ conditions, variant: given[at + 1] });
  }
  return rows;
}

/**
 * Returns the rule for rows; null if there are none.
 *
 * @param {Row[]} rows
 */
export function ruleOf(rows) {
  const write = ({ attribute, test, value }) => {
    const { operator, middle, write } = TESTS[test];
    const name = attribute.trim();
    return { [operator]: [{ var: name }, ...(middle ? [middle] : []), write(value, name)] };
  };
  const branches = rows.flatMap(({ conditions, variant }) => [
    conditions.length === 1 ? write(conditions[0]) : { and: conditions.map(write) },
    variant,
  ]);
  return rows.length ? { if: branches } : null;
}

/**
 * Returns a message about the first missing or malformed input in the rows, or an empty string if there is none. The
 * node would accept such rows as a valid rule.
 * @param {Row[]} rows
 */
export function faultIn(rows) {
  for (const { attribute, test, value } of rows.flatMap((row) => row.conditions)) {
    if (!attribute.trim()) return "Each condition needs an attribute.";
    const isEmpty = test === ONE_OF ? !valuesIn(value).length : !value.trim();
    if (!TESTS[test].fixed && isEmpty) return `The condition for ${attribute} needs a value.`;
    if (TESTS[test].write === asNumber.write && isText(asNumber.write(value))) {
      return `The condition for ${attribute} needs a number.`;
    }
    if (TESTS[test].operator === "sem_ver" && !/^\s*v?\d+(\.\d+){0,2}([-+]\S+)?\s*$/i.test(value)) {
      return `The condition for ${attribute} needs a version such as 1.2.0.`;
    }
  }
  return "";
}

/** Returns a condition in words, or as JSON if the form can't represent it. */
export const describe = (rule) =>
  conditionsOf(rule)
    ?.map(({ attribute, test, value }) => `${attribute} ${test} ${value}`.trim())
    .join(" and ") ?? stringify(rule);

/** Returns whether JSON has a number such as 1e999, which JavaScript would write as null. */
export const hasInfinity = (value) =>
  typeof value === "number"
    ? !Number.isFinite(value)
    : !!value && typeof value === "object" && Object.values(value).some(hasInfinity);
