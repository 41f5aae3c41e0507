/** The banner above every view, which warns that the data may be outdated, and says why, since when and what to do. */

import { h } from "./lib/dom.js";
import { clock, duration } from "./lib/text.js";

/** @typedef {import("./server/connection.js").Connection} Connection */

/** @param {"conjunction" | "disjunction"} type */
const list = (members, type = "conjunction") =>
  new Intl.ListFormat("en", { type }).format(members.map((member) => member.name));

function someOf(members, count) {
  if (count === 1) return list(members, "disjunction");
  return count < members.length ? `${count} of ${list(members)}` : list(members);
}

/** @param {Connection} connection */
export function banner(connection) {
  if (connection.state === "stale") {
    return connection.cluster.leader ? behind(connection) : withoutMajority(connection);
  }
  if (connection.state !== "lost") {
    const { interruption } = connection;
    return interruption && h("p", null, h("b", null, "Changes don't arrive: "), interruption);
  }
  return h(
    "p",
    null,
    h("b", null, `${connection.node || "The node"} doesn't respond. `),
    age(connection),
    " This page continues by itself when the node is back.",
    connection.reachable.length > 0 && [" Continue now on ", links(connection.reachable), "."],
  );
}

const CAUSES = {
  "disk-hangs": "Its disk hangs.",
  "disk-low": "Its disk is nearly full.",
  "disk-slow": "Its disk is slow.",
  starved: "It gets too little CPU time.",
};

/** @param {Connection} connection */
function behind(connection) {
  const { node, cluster, reachable } = connection;
  const cause = CAUSES[cluster.node.trouble] ?? "It is catching up.";
  return h(
    "div",
    { class: "outage" },
    h("p", null, h("b", null, `${node} is behind the others. `), `${cause} `, age(connection)),
    h(
      "p",
      null,
      "Changes are impossible here until it returns by itself.",
      reachable.length > 0 && [" Continue now on ", links(reachable), "."],
    ),
  );
}

/** @param {Connection} connection */
function withoutMajority(connection) {
  const { node, cluster, reachable } = connection;
  const voters = cluster.members.filter((member) => member.role !== "learner");
  const missing = voters.filter((member) => !member.connected);
  const lacking = Math.floor(voters.length / 2) + 1 - (voters.length - missing.length);
  const cause =
    lacking > 0
      ? [h("b", null, "No majority: "), `${node} can't reach ${list(missing)}. `]
      : [
          h("b", null, "No leader: "),
          `${node} reaches a majority`,
          missing.length > 0 && ` without ${list(missing)}`,
          ", but no election succeeds. ",
        ];
  return h(
    "div",
    { class: "outage" },
    h("p", null, cause, age(connection), " Changes are impossible."),
    h("p", null, lacking > 0 ? remedy(missing, lacking, reachable) : "See the logs of the nodes."),
  );
}

/** Returns advice on restoring a majority. `lacking` is the number of missing members that must return. */
function remedy(missing, lacking, reachable) {
  if (reachable.length) {
    return [
      "Your browser reaches ",
      links(reachable),
      ", where there may be a majority. Check the network between the nodes.",
    ];
  }
  return [
    `Start ${someOf(missing, lacking)}, or repair the network. `,
    "Only if they are lost for good, compare all data folders and backups with ",
    h("code", null, "coordinator inspect"),
    ".",
  ];
}

/** @param {Connection} connection */
function age({ since, node }) {
  if (!since) return `You see what ${node} had on disk when it started, of unknown age.`;
  const seconds = (Date.now() - since.getTime()) / 1000;
  // Without `aria-live: off`, screen readers would repeat the banner whenever the age changes.
  const old = h("b", { "aria-live": "off" }, `${duration(seconds)} old`);
  return [`You see the state of ${clock(since)}, `, old, "."];
}

/** Returns links to the same view on other members. */
const links = (members) =>
  members.map(({ name, address }, index) => [
    index > 0 && ", ",
    h("a", { href: `${location.protocol}//${address}/${location.hash}` }, name),
  ]);
