/** Notes about gaps in the data on subscribers, and the interval at which that data is polled. */

import { h } from "../lib/dom.js";
import { inLine } from "../lib/text.js";

/** The interval is long because each request makes all nodes scan their watches. */
export const POLL_MS = 10_000;

/** @typedef {{missing: Record<string, string>, not_seen: string}} Coverage */

/** @param {Coverage} coverage */
export const isIncomplete = ({ missing }) => Object.keys(missing).length > 0;

/**
 * Returns a warning that names the nodes whose subscribers are missing; nothing if there are none.
 *
 * @param {Coverage} coverage
 */
export const missingNodes = (coverage) =>
  isIncomplete(coverage) &&
  h(
    "p",
    { key: "missing", class: "caution" },
    h("b", null, "This is incomplete."),
    Object.entries(coverage.missing).map(([node, why]) => [" Node ", inLine(node), ` ${why}.`]),
  );

/** @param {Coverage} coverage */
export const notSeen = (coverage) => h("p", { class: "quiet footnote" }, coverage.not_seen);
