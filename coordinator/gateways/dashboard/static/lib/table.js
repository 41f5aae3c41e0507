/** Tables whose rows become cards on narrow screens, and lists of named values. */

import { h } from "./dom.js";
import { icon } from "./icons.js";
import { masked } from "./secrets.js";
import { inLine } from "./text.js";

/**
 * @typedef {import("./dom.js").Child} Child
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: any) => Child} cell
 * @property {"number" | "short" | "rest" | "minor" | "buttons"} [kind] A `short` column is never wrapped, a `rest`
 *   column is truncated to one line, and a `minor` column is hidden in a narrow table.
 * @property {string} [order] The name of the sort order that a click on the header selects.
 * @property {boolean} [descending] Whether that sort order begins with the highest value.
 *
 * @typedef {{by: string, reversed: boolean, sortBy: (order: string, reversed: boolean) => void}} Sorting
 */

const isNothing = (content) =>
  [content].flat(Infinity).every((each) => each == null || each === "" || each === false);

/**
 * Returns a table. The first column names each row; columns without any content are left out.
 *
 * @param {string} label
 * @param {any[]} rows
 * @param {(row: any, index: number) => unknown} keyOf
 * @param {Column[]} columns
 * @param {Sorting} [sorting] The order in which the rows are already sorted.
 */
export function table(label, rows, keyOf, columns, sorting) {
  const cells = rows.map((row) => columns.map(({ cell }) => cell(row)));
  const used = [...columns.keys()].filter((at) => cells.some((row) => !isNothing(row[at])));
  const head = (column) => {
    const { title, kind, order, descending = false } = column;
    const properties = { key: title, scope: "col", class: kind };
    if (!sorting || !order) {
      const text = kind === "buttons" ? h("span", { class: "only-read-aloud" }, title) : title;
      return h("th", properties, text);
    }
    const current = order === sorting.by;
    const direction = descending === sorting.reversed ? "ascending" : "descending";
    const onclick = () => sorting.sortBy(order, current && !sorting.reversed);
    return h(
      "th",
      { ...properties, "aria-sort": current ? direction : null },
      h("button", { type: "button", class: "sort", onclick }, title, icon("open")),
    );
  };
  const cell = ({ title, kind }, content, first) =>
    first
      ? h("th", { key: title, scope: "row", class: kind }, content)
      : h(
          "td",
          { key: title, class: isNothing(content) ? `none ${kind ?? ""}` : kind, "data-title": title },
          h("div", null, content),
        );
  return h(
    "div",
    { key: label, class: "records" },
    h(
      "table",
      { "aria-label": label },
      h(
        "thead",
        null,
        h(
          "tr",
          null,
          used.map((at) => head(columns[at])),
        ),
      ),
      h(
        "tbody",
        null,
        rows.map((row, index) =>
          h(
            "tr",
            { key: keyOf(row, index) },
            used.map((at) => cell(columns[at], cells[index][at], at === 0)),
          ),
        ),
      ),
    ),
  );
}

/**
 * Returns a definition list of names and values, leaving out the empty values.
 * @param {[Child, Child][]} pairs
 */
export const properties = (pairs) =>
  h(
    "dl",
    { class: "pairs" },
    pairs
      .filter(([, value]) => !isNothing(value))
      .map(([name, value]) => [h("dt", null, name), h("dd", null, value)]),
  );

/**
 * Returns a definition list of user-supplied names and values, with masks for secrets.
 * @param {Record<string, string>} mapping
 */
export const mappingOf = (mapping) =>
  properties(
    Object.entries(mapping).map(([name, value]) => [inLine(name), h("code", null, inLine(masked(name, value)))]),
  );

/**
 * Returns a part of a page under a heading.
 *
 * @param {string} title
 * @param {...Child} content
 */
export const part = (title, ...content) =>
  h("section", { key: title, class: "part" }, h("h2", null, title), content);

/**
 * Returns a user-supplied text, truncated to fit a table cell.
 * @param {string} text
 */
export const clipped = (text, length = 120) =>
  text.length > length ? [inLine(text.slice(0, length).toWellFormed()), "…"] : inLine(text);

/**
 * Returns user-supplied `name=value` pairs, truncated to fit a table cell.
 * @param {Record<string, string>} mapping
 */
export const clippedPairs = (mapping) =>
  clipped(
    Object.entries(mapping)
      .map(([name, value]) => `${name}=${masked(name, value)}`)
      .join(" "),
  );

/**
 * Returns a second line for a table cell, or false if the content is empty.
 * @param {...Child} content
 */
export const below = (...content) => !isNothing(content) && h("small", null, content);

/**
 * @param {Child} text
 * @param {string} [colour]
 */
export const badge = (text, colour = "") => h("span", { class: `badge ${colour}` }, text);
