/** The filterable list of a service's instances, and the list of its recently removed instances. */

import { h } from "../lib/dom.js";
import { masked, maskedText } from "../lib/secrets.js";
import { below, clipped, part, table } from "../lib/table.js";
import { ago, counted } from "../lib/text.js";
import { linkTo } from "../routes.js";
import { read } from "../server/api.js";
import { filters, nothing } from "../views/listing.js";
import { instanceButtons } from "./actions.js";
import { noteIfCut } from "./table.js";
import { authorOf, causeOf, endpointOf, isTakenOut, stateBadge } from "./wording.js";

const FILTERS = ["search", "state", "zone", "tag", "metadata"];
const PAGE = 50;
const REMOVED = 10;
const REMOVED_MAX = 100;

/** @typedef {import("../views/listing.js").Listing} Listing */

/**
 * @param {string} service
 * @param {Listing} listing
 */
export function readInstances(service, listing) {
  return read(`/services/${encodeURIComponent(service)}`, {
    ...listing.query(...FILTERS),
    attention_first: true,
    limit: PAGE,
    // Request one extra entry, to find out whether there are more than are shown.
    removed: listing.text("removed") ? REMOVED_MAX : REMOVED + 1,
    overview: true,
  });
}

/**
 * @param {string} service
 * @param {any} found the result of `readInstances`
 * @param {Listing} listing
 */
export function instanceList(service, { instances, removed, overview, next }, listing) {
  const filtered = FILTERS.some((name) => listing.text(name));
  const linked = ({ id }) =>
    h("a", { href: linkTo(listing.path, { instance: encodeURIComponent(id) }) }, clipped(id));
  return [
    (filtered || Object.keys(overview.states).length > 0) && filtersOf(overview, listing, filtered),
    instances.length > 0
      ? table("Instances", instances, ({ id }) => id, [
          { title: "Instance", cell: linked },
          { title: "Address", cell: endpointOf },
          { title: "State", cell: (each) => stateBadge(each.state) },
          { title: "Details", cell: detailsOf, kind: "rest" },
          { title: "Zone", cell: (each) => each.zone, kind: "minor" },
          { title: "Version", cell: (each) => each.version, kind: "minor" },
          { title: "Weight", cell: (each) => each.weight, kind: "number" },
          { title: "Registered", cell: (each) => ago(each.registered), kind: "short" },
          {
            title: "Actions",
            cell: (each) => instanceButtons(service, each, listing.load),
            kind: "buttons",
          },
        ])
      : nothing(overview.matching ? "No more instances." : emptyText(filtered)),
    listing.pager(next),
    removed.length > 0 && removals(removed, linked, listing),
  ];
}

/** Returns the reason for an instance's state, or else its tags and metadata. The instance's page has the full text. */
function detailsOf(instance) {
  const { note, state_author: author, tags, metadata } = instance;
  const reason = [maskedText(note), isTakenOut(instance) && author && `by ${author}`].filter(Boolean);
  const labels = [...tags.map(maskedText), ...Object.entries(metadata).map(([name, value]) => `${name}=${masked(name, value)}`)];
  const text = (reason.length ? reason : labels).join(", ");
  const properties = { class: reason.length ? null : "quiet", title: text.slice(0, 1000) };
  return text && h("span", properties, clipped(text));
}

const emptyText = (filtered) =>
  filtered ? "No instance matches these filters." : "It has no instances at the moment.";

/** @param {Listing} listing */
function filtersOf({ matching, states, zones, tags }, listing, filtered) {
  return filters(
    listing.search("Id or address, or any text"),
    listing.search("Metadata: name=value", "metadata"),
    listing.counted("State", "state", "All states", states),
    listing.counted("Zone", "zone", "All zones", zones),
    listing.counted("Tag", "tag", "All tags", tags),
    noteIfCut(zones, "zones"),
    noteIfCut(tags, "tags"),
    h(
      "span",
      { class: "quiet", role: "status" },
      filtered && counted(matching, "match", "matches"),
    ),
  );
}

/** @param {Listing} listing */
function removals(removed, linked, listing) {
  const shown = listing.text("removed") ? removed : removed.slice(0, REMOVED);
  const showMore = () => listing.set({ removed: "more" });
  return part(
    "Recently removed",
    table("Recently removed", shown, ({ id }) => id, [
      { title: "Instance", cell: linked },
      { title: "Address", cell: endpointOf },
      {
        title: "Reason",
        cell: (each) => [causeOf(each), each.explanation && below(maskedText(each.explanation))],
      },
      { title: "By", cell: authorOf },
      { title: "Removed", cell: (each) => ago(each.time), kind: "short" },
    ]),
    shown.length < removed.length &&
      h(
        "button",
        { type: "button", class: "link", onclick: showMore },
        `Show up to ${REMOVED_MAX}`,
      ),
    shown.length === REMOVED_MAX &&
      h("p", { class: "quiet" }, `Only the last ${REMOVED_MAX} are shown.`),
  );
}
