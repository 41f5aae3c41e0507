/** The overview table that a view shows first. Its filters and sort order are stored in the URL. */

import { h, shows } from "../lib/dom.js";
import { badge, table } from "../lib/table.js";
import { ago, counted, inLine, number } from "../lib/text.js";
import { mayReadAll } from "../server/account.js";
import { filters, nothing } from "./listing.js";

/** Rows on a page. */
export const PAGE = 50;
/** The name of both the default sort order and the filter by health. */
const HEALTH = "health";

/**
 * @typedef {import("../lib/dom.js").Child} Child
 * @typedef {import("./listing.js").Listing} Listing
 * @typedef {Record<string, [string, string]>} Healths The label and colour of each health state, most urgent first.
 * @typedef {{rows: any[], matching: number, healths: Record<string, number>, next?: string}} Page
 *
 * @typedef {object} Layout
 * @property {string} title
 * @property {string} noun The word for one row, such as "service".
 * @property {string} [prefix] The keys that a user must be allowed to read in order to see all rows.
 * @property {string} search The label of the search field.
 * @property {Healths} healths
 * @property {import("../lib/table.js").Column[]} columns One column must have the `order` "health".
 * @property {Child} empty The content to show if there are no rows at all.
 * @property {Child} [choices] Additional filter controls.
 */

/**
 * @param {Healths} healths
 * @param {string} health
 */
export const healthBadge = (healths, health) => badge(...healths[health]);

/**
 * Filters, sorts and paginates rows in the browser. The result has the same form as the pages that the node sends.
 * @param {any[]} rows All rows, sorted by name. Each has `name` and `health`.
 * @param {Listing} listing
 * @param {Healths} healths
 * @param {Record<string, (row: any) => number>} orders Sort keys besides name and health; the highest comes first.
 * @param {import("../lib/table.js").Column[]} columns The columns whose cells are searched.
 * @returns {Page}
 */
export function pageOf(rows, listing, healths, orders, columns) {
  const counts = {};
  for (const { health } of rows) counts[health] = (counts[health] ?? 0) + 1;
  const [text, wanted] = [listing.text("search"), listing.text(HEALTH)];
  const cellsOf = (row) => columns.map(({ cell }) => cell(row));
  const found = rows
    .filter(({ health }) => !wanted || health === wanted)
    .filter((row) => shows(row.name, text) || shows(cellsOf(row), text));
  const ranks = Object.keys(healths);
  const all = { ...orders, [HEALTH]: (row) => -ranks.indexOf(row.health) };
  const sort = listing.text("sort") || HEALTH;
  if (Object.hasOwn(all, sort)) found.sort((one, other) => all[sort](other) - all[sort](one));
  if (listing.text("reverse")) found.reverse();
  const end = Number(listing.tokens.at(-1) ?? 0) + PAGE;
  return {
    rows: found.slice(end - PAGE, end),
    matching: found.length,
    healths: counts,
    next: end < found.length ? String(end) : undefined,
  };
}

/** Returns the time of a row's last change, as a sort key. */
export const byTime = ({ time }) => (time ? Date.parse(time) : 0);

/**
 * The columns for rows with `time` and `author`.
 *
 * @type {import("../lib/table.js").Column[]}
 */
export const LAST_CHANGE = [
  {
    title: "Changed",
    order: "time",
    descending: true,
    cell: ({ time }) => ago(time),
    kind: "short",
  },
  { title: "By", cell: ({ author }) => author && inLine(author) },
];

/**
 * @param {Layout} layout
 * @param {Page} page
 * @param {Listing} listing
 */
export function overview(layout, page, listing) {
  const { title, noun, prefix, search, healths, columns, empty, choices } = layout;
  const partial = !!prefix && !mayReadAll(prefix);
  const total = Object.values(page.healths).reduce((sum, count) => sum + count, 0);
  if (!total) return partial ? nothing(`There are no ${noun}s that you may see.`) : empty;
  const order = { by: listing.text("sort") || HEALTH, reversed: !!listing.text("reverse") };
  const sortBy = (by, reversed = false) =>
    listing.set({ sort: by === HEALTH ? "" : by, reverse: reversed ? "true" : "" });
  const chosen = listing.text(HEALTH);
  const chip = ([health, [word, colour]]) =>
    (page.healths[health] > 0 || health === chosen) &&
    h(
      "button",
      {
        key: health,
        type: "button",
        "aria-pressed": health === chosen,
        onclick: () => listing.set({ [HEALTH]: health === chosen ? "" : health }),
      },
      h("span", { class: `dot ${colour}` }),
      `${number(page.healths[health] ?? 0)} ${word}`,
    );
  const sortable = columns.filter((column) => column.order);
  return [
    h(
      "div",
      { key: "healths", class: "healths", role: "group", "aria-label": "Show only" },
      Object.entries(healths).map(chip),
    ),
    filters(
      listing.search(search),
      choices,
      // On narrow screens, rows become cards without column headers, so this list sets the sort order.
      h(
        "select",
        {
          key: "sort",
          class: "for-cards",
          "aria-label": "Order",
          value: order.by,
          onchange: (event) => sortBy(event.target.value),
        },
        sortable.map((each) =>
          h("option", { value: each.order }, `By ${each.title.toLowerCase()}`),
        ),
      ),
      h(
        "span",
        { key: "count", class: "quiet", role: "status" },
        page.matching < total && `${number(page.matching)} of `,
        counted(total, noun),
        partial && " that you may see",
      ),
    ),
    page.rows.length > 0
      ? table(title, page.rows, ({ name }) => name, columns, { ...order, sortBy })
      : nothing(page.matching ? `No more ${noun}s.` : `No ${noun} matches these filters.`),
    listing.pager(page.next),
  ];
}
