/** The table of all applications. */

import { h } from "../lib/dom.js";
import { below, clipped } from "../lib/table.js";
import { counted, number } from "../lib/text.js";
import { linkTo } from "../routes.js";
import { byTime, healthBadge, LAST_CHANGE, overview, pageOf } from "../views/overview.js";

/** @type {import("../views/overview.js").Healths} */
const HEALTHS = {
  unreadable: ["unreadable", "bad"],
  refused: ["with faults", "bad"],
  rollout: ["rolling out", "warning"],
  unchecked: ["being checked", ""],
  readable: ["readable", ""],
  used: ["in use", "good"],
};

function healthOf({ unreadable, faults, rollouts, unchecked, programs }) {
  if (unreadable) return "unreadable";
  if (faults) return "refused";
  if (rollouts) return "rollout";
  if (unchecked) return "unchecked";
  // The number of faults is missing if the user may not read them.
  return faults === 0 && programs > 0 ? "used" : "readable";
}

/** @type {import("../lib/table.js").Column[]} */
const COLUMNS = [
  {
    title: "Application",
    order: "name",
    cell: ({ name }) =>
      h("a", { href: linkTo(`config/${encodeURIComponent(name)}`) }, clipped(name)),
  },
  {
    title: "State",
    order: "health",
    cell: ({ health, unreadable, faults }) => [
      healthBadge(HEALTHS, health),
      unreadable > 0 && below(counted(unreadable, "faulty document")),
      faults > 0 && below(`reported by ${counted(faults, "program")}`),
    ],
  },
  { title: "Profiles", cell: ({ profiles }) => clipped(profiles.join(", ")) },
  {
    title: "Documents",
    order: "documents",
    descending: true,
    cell: ({ documents }) => number(documents),
    kind: "number",
  },
  { title: "Programs", cell: ({ programs }) => programs > 0 && number(programs), kind: "number" },
  ...LAST_CHANGE,
];

/**
 * @param {any[]} applications
 * @param {import("../views/listing.js").Listing} listing
 */
export function applicationTable(applications, listing) {
  const rows = applications.map((each) => ({ ...each, health: healthOf(each) }));
  const orders = { time: byTime, documents: ({ documents }) => documents };
  const empty = h(
    "div",
    { class: "empty" },
    h("p", null, "Programs read their settings from the documents of their application."),
    h("p", null, "Choose New application to write the first one, or upload a file:"),
    h("pre", null, "coordctl config put orders default.yaml"),
  );
  return overview(
    {
      title: "Applications",
      noun: "application",
      prefix: "/config/",
      search: "Filter applications",
      healths: HEALTHS,
      columns: COLUMNS,
      empty,
    },
    pageOf(rows, listing, HEALTHS, orders, COLUMNS),
    listing,
  );
}
