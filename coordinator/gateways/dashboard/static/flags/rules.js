/** Common targeting rules as rows of a form, and back; and conditions in words. */

/**
 * @typedef {{attribute: string, test: string, value: string}} Condition `test`: a name in TESTS
 * @typedef {{conditions: Condition[], variant: string}} Row users who meet all conditions get the variant
 */

const isText = (value) => typeof value === "string";
const asText = { read: (value) => (isText(value) ? value : null), write: (text) => text };
const asNumber = {
  read: (value) => (typeof value === "number" ? String(value) : null),
  // Anything else stays text, and the form says so.
  write: (text) => (text.trim() && Number.isFinite(Number(text)) ? Number(text) : text),
};
const asList = {
  read: (value) =>
    Array.isArray(value) &&
    value.every((each) => isText(each) && each && each === each.trim() && !each.includes(","))
      ? value.join(", ")
      : null,
  write: (text) =>
    text
      .split(",")
      .map((each) => each.trim())
      .filter(Boolean),
};
const asConstant = (constant) => ({
  read: (value) => (value === constant ? "" : null),
  write: () => constant,
  fixed: true,
});

/**
 * `middle`: an argument between the attribute and the value. `fixed`: the user gives no value.
 *
 * @type {Record<string, {operator: string, middle?: string, fixed?: boolean, read: Function, write: Function}>}
 */
export const TESTS = {
  is: { operator: "==", ...asText },
  "is not": { operator: "!=", ...asText },
  "is one of": { operator: "in", ...asList },
  "starts with": { operator: "starts_with", ...asText },
  "ends with": { operator: "ends_with", ...asText },
  "is true": { operator: "==", ...asConstant(true) },
  "is false": { operator: "==", ...asConstant(false) },
  "is at least": { operator: ">=", ...asNumber },
  "is less than": { operator: "<", ...asNumber },
  "is a version from": { operator: "sem_ver", middle: ">=", ...asText },
  "is a version before": { operator: "sem_ver", middle: "<", ...asText },
};

/** Returns the arguments of a rule with this operator; null: it is something else. */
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
    if (isText(attribute) && value !== null) return { attribute, test, value };
  }
  return null;
}

/** @returns {Condition[] | null} */
function conditionsOf(rule) {
  const found = (argumentsOf(rule, "and") ?? [rule]).map(conditionOf);
  return found.length && found.every((each) => each !== null) ? found : null;
}

/**
 * Returns the rows of a rule; null: the form can't show it.
 *
 * @returns {Row[] | null}
 */
export function rowsOf(rule) {
  if (rule === null || JSON.stringify(rule) === "{}") return [];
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
    return { [operator]: [{ var: attribute }, ...(middle ? [middle] : []), write(value)] };
  };
  const branches = rows.flatMap(({ conditions, variant }) => [
    conditions.length === 1 ? write(conditions[0]) : { and: conditions.map(write) },
    variant,
  ]);
  return rows.length ? { if: branches } : null;
}

/**
 * Returns what is wrong with rows that would still make a valid rule; empty: nothing.
 *
 * @param {Row[]} rows
 */
export function faultIn(rows) {
  for (const { attribute, test, value } of rows.flatMap((row) => row.conditions)) {
    if (!attribute) return "Each condition needs an attribute.";
    if (!TESTS[test].fixed && !value) return `The condition for ${attribute} needs a value.`;
    if (TESTS[test].write === asNumber.write && isText(asNumber.write(value))) {
      return `The condition for ${attribute} needs a number.`;
    }
  }
  return "";
}

/** Returns a condition in words, or else as JSON. */
export const describe = (rule) =>
  conditionsOf(rule)
    ?.map(({ attribute, test, value }) => `${attribute} ${test} ${value}`.trim())
    .join(" and ") ?? JSON.stringify(rule);

/** Returns whether JSON has a whole number that JavaScript may have rounded. */
export const isRounded = (value) =>
  typeof value === "number"
    ? Math.abs(value) > Number.MAX_SAFE_INTEGER
    : !!value && typeof value === "object" && Object.values(value).some(isRounded);
