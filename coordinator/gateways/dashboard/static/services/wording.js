/** How instances, their states and their removals are shown. */

import { h } from "../lib/dom.js";
import { maskedText } from "../lib/secrets.js";
import { badge, below, clipped } from "../lib/table.js";
import { ago, inLine } from "../lib/text.js";

export const STATE_COLOURS = { passing: "good", warning: "warning", critical: "bad" };

const INTERFACES = new Map(
  Object.entries({
    native: "Native",
    grpc: "Library, gRPC",
    http: "HTTP",
    etcd: "etcd",
    consul: "Consul",
    eureka: "Eureka",
    zookeeper: "ZooKeeper",
    dns: "DNS",
    cluster: "Cluster",
  }),
);

/** @param {string} name The name of an interface in the API. */
export const interfaceName = (name) => INTERFACES.get(name) ?? name;

const CAUSES = {
  deregistered: "deregistered",
  deleted: "signed off, or its key was deleted",
  session_expired: "fell silent until its session expired",
  session_closed: "its session was closed",
  connection_lost: "lost its connection",
  check_failed: "failed its health check for too long",
  program_failed: "ended with an error",
};

export const isTakenOut = ({ state }) => state === "draining" || state === "maintenance";

/** @param {string} state The state of an instance or of a check. */
export const stateBadge = (state) => badge(state, STATE_COLOURS[state]);

/** Returns the state of an instance with its reason. */
export const stateOf = (instance, length = 120) => [
  stateBadge(instance.state),
  below(clipped(maskedText(instance.note), length)),
  instance.guarded && below("Its session has ended; the cluster keeps it for a while."),
  isTakenOut(instance) &&
    instance.state_author &&
    below("by ", inLine(instance.state_author), ", ", ago(instance.state_set)),
];

export function endpointOf({ address, port }) {
  if (!address) return null;
  const host = address.includes(":") ? `[${address}]` : address;
  return h("code", null, port ? `${host}:${port}` : address);
}

/** Returns why an instance is gone. */
export const causeOf = ({ cause }) => CAUSES[cause] ?? cause.replaceAll("_", " ");

/** Returns who made a change. */
export const authorOf = ({ author }) =>
  author === "system" ? "the cluster" : inLine(author ?? "");

/** @param {string[]} tags */
export const tagsOf = (tags) =>
  tags.length > 0 &&
  h(
    "span",
    { class: "tags" },
    tags.map((tag) => badge(inLine(maskedText(tag)))),
  );
