/** The table of all services, and the parts that it shares with the table of all machines. */

import { h } from "../lib/dom.js";
import { maskedText } from "../lib/secrets.js";
import { badge, below, clipped } from "../lib/table.js";
import { inLine, number } from "../lib/text.js";
import { linkTo } from "../routes.js";
import { read } from "../server/api.js";
import { serviceName } from "../server/service_names.js";
import { healthBadge, overview, PAGE } from "../views/overview.js";
import { interfaceName, STATE_COLOURS } from "./wording.js";

/** @typedef {import("../views/listing.js").Listing} Listing */

/** @type {import("../views/overview.js").Healths} */
export const HEALTHS = {
  dead: ["dead", "bad solid"],
  down: ["down", "bad"],
  unavailable: ["unavailable", "warning"],
  degraded: ["degraded", "warning"],
  reduced: ["reduced", "accent"],
  drained: ["drained", ""],
  empty: ["without instances", ""],
  healthy: ["healthy", "good"],
};
/** How many values the node sends for a filter. */
const CHOICES_MAX = 200;
/** How many services without instances the node remembers. */
const EMPTIED_MAX = 1000;
const STATES = ["passing", "warning", "critical", "unknown", "starting", "draining", "maintenance"];

/**
 * @param {string} path
 * @param {Listing} listing
 */
export const readRows = (path, listing) =>
  read(path, {
    ...listing.query("search", "health", "tag", "interface", "sort", "reverse"),
    limit: PAGE,
  });

/** @param {string} service The portable name of the service. */
export const serviceLink = (service) =>
  h("a", { href: linkTo(`services/${service}`) }, inLine(serviceName(service)));

const statesOf = ({ states }) => STATES.filter((state) => states[state]);

/** @type {import("../lib/table.js").Column} */
export const HEALTH_COLUMN = {
  title: "Health",
  order: "health",
  cell: (row) => [
    healthBadge(HEALTHS, row.health),
    row.health === "dead" && below("lost all its instances"),
    below(
      statesOf(row)
        .filter((state) => state !== "passing")
        .map((state) => `${number(row.states[state])} ${state}`)
        .join(", "),
    ),
  ],
};

/** @type {import("../lib/table.js").Column} */
export const INSTANCES_COLUMN = {
  title: "Instances",
  order: "instances",
  descending: true,
  kind: "short",
  cell: (row) =>
    row.instances > 0 &&
    h(
      "span",
      { class: "tally" },
      h(
        "span",
        { class: "meter-of-states" },
        statesOf(row).map((state) =>
          h("span", {
            class: `dot ${STATE_COLOURS[state] ?? ""}`,
            style: { "flex-grow": String(row.states[state]) },
          }),
        ),
      ),
      `${number(row.healthy)} of ${number(row.instances)} healthy`,
    ),
};

/** @type {import("../lib/table.js").Column} */
export const INTERFACE_COLUMN = {
  title: "Interface",
  cell: ({ interfaces }) => Object.keys(interfaces).map(interfaceName).join(", "),
};

/**
 * Returns the versions, tags or services of a row.
 *
 * @param {any} row
 * @param {string} field
 * @param {(value: string, count: number) => import("../lib/dom.js").Child} show
 */
export function valuesOf(row, field, show) {
  const values = Object.entries(row[field]);
  return (
    values.length > 0 &&
    h(
      "span",
      { class: "tags values" },
      values.map(([value, count]) => show(value, count)),
      row.more[field] > 0 && h("span", { class: "quiet" }, `and ${number(row.more[field])} more`),
    )
  );
}

/** @param {number} count */
export const times = (count) => h("span", { class: "quiet" }, `\u00a0×${number(count)}`);

/**
 * Returns a note if a filter may lack some of its choices.
 *
 * @param {Record<string, number>} counts
 * @param {string} nouns
 */
export const noteIfCut = (counts, nouns) =>
  Object.keys(counts).length >= CHOICES_MAX &&
  h("span", { class: "quiet" }, `The filter offers the ${CHOICES_MAX} most frequent ${nouns}.`);

/**
 * Returns the filters by tag and by interface.
 *
 * @param {any} page
 * @param {Listing} listing
 */
export const choicesOf = (page, listing) => [
  listing.counted("Tag", "tag", "All tags", page.tags),
  listing.counted("Interface", "interface", "All interfaces", page.interfaces, interfaceName),
  noteIfCut(page.tags, "tags"),
];

/** @type {import("../lib/table.js").Column[]} */
const COLUMNS = [
  {
    title: "Service",
    order: "name",
    cell: ({ name }) => serviceLink(name),
  },
  HEALTH_COLUMN,
  INSTANCES_COLUMN,
  {
    title: "Versions",
    order: "versions",
    descending: true,
    cell: (row) =>
      valuesOf(row, "versions", (version, count) =>
        h("span", null, clipped(version, 40), count < row.instances && times(count)),
      ),
  },
  {
    title: "Tags",
    cell: (row) => valuesOf(row, "tags", (tag) => badge(clipped(maskedText(tag), 24))),
  },
  INTERFACE_COLUMN,
];

/**
 * @param {any} page the result of `readRows`
 * @param {Listing} listing
 */
export const serviceTable = (page, listing) =>
  overview(
    {
      title: "Services",
      noun: "service",
      prefix: "/services/",
      search: "Name, version or tag",
      healths: HEALTHS,
      columns: COLUMNS,
      choices: [
        choicesOf(page, listing),
        (page.healths.empty ?? 0) + (page.healths.dead ?? 0) >= EMPTIED_MAX &&
          h(
            "span",
            { class: "quiet" },
            `Only the last ${number(EMPTIED_MAX)} services that lost their instances are listed.`,
          ),
      ],
      empty: h(
        "div",
        { class: "empty" },
        h("p", null, "No services yet. Programs that register here are found by others:"),
        h("pre", null, "coordctl register web --address 10.0.0.7 --port 8080 -- ./server"),
      ),
    },
    page,
    listing,
  );
