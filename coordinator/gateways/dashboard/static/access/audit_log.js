/** The audit log of the node that served this page. */

import { h } from "../lib/dom.js";
import { badge, below, table } from "../lib/table.js";
import { counted, inLine, number, when } from "../lib/text.js";
import { linkTo } from "../routes.js";
import { isRoot } from "../server/account.js";
import { read } from "../server/api.js";
import { connection } from "../server/connection.js";
import { filters, nothing } from "../views/listing.js";
import { keysOf } from "./key_ranges.js";

const FILTERS = ["user", "prefix", "event"];
const EVENTS = { login: "login", lost: "entries were lost" };

function actionOf({ event, action, keys, details }) {
  return [
    inLine(action || (EVENTS[event] ?? event)),
    keys && [": ", keysOf(keys)],
    Object.entries(details).map(([name, value]) => below(inLine(`${name}: ${value}`))),
  ];
}

const resultOf = ({ result, count, since }) => [
  result === "OK" ? badge("OK") : badge(inLine(result.toLowerCase().replaceAll("_", " ")), "bad"),
  count > 1 && below(`${number(count)} times`, since && [" since ", when(since)]),
];

/** Returns a note that names the node of this log, and links to the logs of the other members. */
function scopeOf(node, { path, parameters }) {
  // The filters apply to the other logs too, but the page does not.
  const route = linkTo(path, { ...parameters, pages: null });
  const others = (connection.value.cluster?.members ?? []).filter(
    ({ name, address }) => name !== node && address,
  );
  const link = ({ name, address }, index) => [
    index > 0 && ", ",
    h("a", { href: `${location.protocol}//${address}/${route}` }, name),
  ];
  return h(
    "p",
    { class: "quiet" },
    `Each node records the requests that it gets, and this is the log of ${node}.`,
    others.length > 0 && [
      " See also ",
      others.map(link),
      ", or all at once with ",
      h("code", null, "coordctl audit"),
      ".",
    ],
  );
}

/** @type {import("../views/tab_view.js").Tab} */
export const AUDIT_LOG = {
  name: "audit",
  title: "Audit log",
  offered: isRoot,
  head: (listing) =>
    filters(
      listing.search("User", "user"),
      listing.search("Prefix of keys", "prefix"),
      listing.choice("Event", "event", [
        ["", "All events"],
        ["change", "Changes"],
        ["denied", "Denials"],
        ["login", "Logins"],
      ]),
    ),
  read: (listing) => read("/audit", listing.query(...FILTERS)),
  draw: ({ node, entries, damaged, next }, listing) => [
    scopeOf(node, listing),
    damaged > 0 &&
      h("p", { class: "caution" }, `${counted(damaged, "line")} of this part can't be read.`),
    entries.length > 0
      ? table("Audit log", entries, (_, index) => index, [
          { title: "Time", cell: ({ time }) => when(time), kind: "short" },
          { title: "User", cell: ({ user }) => inLine(user) },
          { title: "Client", cell: ({ client }) => inLine(client) },
          { title: "Action", cell: actionOf },
          { title: "Result", cell: resultOf, kind: "short" },
        ])
      : nothing(next ? "No entries in this part of the log; there are older ones." : "No entries."),
    listing.pager(next, ["Newer", "Older"]),
  ],
};
