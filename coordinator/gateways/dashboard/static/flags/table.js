/** The table of all flags. */

import { h } from "../lib/dom.js";
import { below, clipped } from "../lib/table.js";
import { ago } from "../lib/text.js";
import { linkTo } from "../routes.js";
import { nothing } from "../views/listing.js";
import { byTime, healthBadge, LAST_CHANGE, overview, pageOf } from "../views/overview.js";

/** @type {import("../views/overview.js").Healths} */
const HEALTHS = {
  fault: ["invalid", "bad"],
  stopped: ["stopped", "bad"],
  rollout: ["rolling out", "warning"],
  off: ["turned off", ""],
  on: ["enabled", "good"],
};

function healthOf({ fault, state, rollout }) {
  if (fault) return "fault";
  if (state === "DISABLED") return "off";
  if (rollout?.stopped) return "stopped";
  const percent = rollout?.percent ?? 0;
  return (percent > 0 && percent < 100) || rollout?.steps?.length ? "rollout" : "on";
}

/** With a rule, the share of the rollout is not that of the users. */
function whoGets({ rollout, targeted, constant }) {
  const share = rollout && [clipped(rollout.variant, 40), ` for ${rollout.percent ?? 0}\u00a0%`];
  if (targeted) return ["by a rule", share && below("else ", share)];
  return share || (constant && "the same for all");
}

/** @type {import("../lib/table.js").Column[]} */
const COLUMNS = [
  {
    title: "Flag",
    order: "name",
    cell: ({ name }) =>
      h("a", { href: linkTo(`flags/${encodeURIComponent(name)}`) }, clipped(name)),
  },
  {
    title: "State",
    order: "health",
    cell: ({ health, fault, rollout }) => [
      healthBadge(HEALTHS, health),
      below(clipped(fault ?? rollout?.stopped ?? "")),
    ],
  },
  { title: "Value", cell: (flag) => flag.health !== "off" && whoGets(flag) },
  { title: "Type", cell: ({ type }) => type },
  {
    title: "Last used",
    order: "used",
    descending: true,
    cell: ({ evaluated }) => (evaluated ? ago(evaluated) : h("span", { class: "quiet" }, "never")),
    kind: "short",
  },
  ...LAST_CHANGE,
];

/**
 * @param {any[]} flags
 * @param {import("../views/listing.js").Listing} listing
 */
export function flagTable(flags, listing) {
  const rows = flags.map((flag) => ({ ...flag, health: healthOf(flag) }));
  const orders = { time: byTime, used: ({ evaluated }) => byTime({ time: evaluated }) };
  return overview(
    {
      title: "Flags",
      noun: "flag",
      search: "Filter flags",
      healths: HEALTHS,
      columns: COLUMNS,
      empty: nothing("A flag changes what running programs do, at once and without a new release."),
    },
    pageOf(rows, listing, HEALTHS, orders),
    listing,
  );
}
