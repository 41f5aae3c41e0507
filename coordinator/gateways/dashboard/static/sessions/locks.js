/** Locks, semaphores and elections: who holds them, and who waits. */

import { h } from "../lib/dom.js";
import { maskedText } from "../lib/secrets.js";
import { badge, below, clipped, properties, table } from "../lib/table.js";
import { ago, counted, inLine, number } from "../lib/text.js";
import { linkTo } from "../routes.js";
import { read } from "../server/api.js";
import { backTo, filters, nothing } from "../views/listing.js";
import { lockLink, sessionLink } from "./links.js";

const HOLDERS_SHOWN = 3;
const CONTENDERS_SHOWN = 200;
const CLIENTS = { etcd: "etcd", zookeeper: "ZooKeeper", consul: "Consul" };

export const kindOf = ({ kind, interface: way }) =>
  way in CLIENTS ? `${kind} (${CLIENTS[way]})` : kind;

/** Returns a badge that says whether a contender waits, holds, reads or leads. */
export function roleOf({ kind }, { holds, shared }) {
  if (!holds) return badge(shared ? "waits to read" : "waits");
  return badge(kind === "election" ? "leads" : shared ? "reads" : "holds", "good");
}

const waitingOf = ({ waiting }) => (waiting === null ? "not known" : number(waiting));

function holdersOf({ holders, contenders }) {
  const shown = contenders.filter(({ holds }) => holds);
  return [
    shown.map(({ value, session, author }) =>
      h(
        "div",
        null,
        clipped(maskedText(value)),
        below(
          session && ["session ", sessionLink(session, "locks")],
          author && [" of ", inLine(author)],
        ),
      ),
    ),
    holders > shown.length && below(`and ${number(holders - shown.length)} more`),
  ];
}

export const incompleteNote = ({ incomplete }) =>
  incomplete &&
  h("p", { class: "quiet" }, "Some may be missing, as sessions or locks have too many keys.");

/** @type {import("../views/tab_view.js").Page & {parameter: string}} */
const LOCK = {
  parameter: "path",
  head: (listing) => backTo(linkTo(listing.path), "All locks and elections"),
  read: (listing) => read("/locks", { ...listing.query("path"), contenders: CONTENDERS_SHOWN }),
  draw(found) {
    const [lock] = found.locks;
    if (!lock) return incompleteNote(found) || nothing("Nobody holds it or waits for it.");
    const more = lock.holders + (lock.waiting ?? 0) - lock.contenders.length;
    return [
      h("div", { class: "heading" }, h("h2", null, inLine(lock.name))),
      properties([
        ["Kind", kindOf(lock)],
        ["Keys", h("code", null, inLine(lock.path))],
        ["Holders", number(lock.holders)],
        ["Waiting", waitingOf(lock)],
      ]),
      table("Contenders", lock.contenders, (_, index) => index, [
        { title: "Role", cell: (each) => roleOf(lock, each), kind: "short" },
        { title: "Value", cell: ({ value }) => inLine(maskedText(value)) },
        {
          title: "Session",
          cell: ({ session }) => session && sessionLink(session, "locks"),
          kind: "short",
        },
        { title: "User", cell: ({ author }) => inLine(author ?? "") },
        { title: "Written", cell: ({ time }) => ago(time), kind: "short" },
        { title: "Created at revision", cell: ({ created }) => created, kind: "number" },
      ]),
      more > 0 && h("p", { class: "quiet" }, `And ${counted(more, "more contender")}.`),
    ];
  },
};

/** @type {import("../views/tab_view.js").Tab} */
export const LOCKS = {
  name: "locks",
  title: "Locks and elections",
  item: LOCK,
  head: (listing) => filters(listing.search("Filter by name or holder")),
  read: (listing) => read("/locks", { ...listing.query("search"), contenders: HOLDERS_SHOWN }),
  draw: (found, listing) => [
    found.locks.length > 0
      ? table("Locks and elections", found.locks, ({ path }) => path, [
          { title: "Name", cell: lockLink },
          { title: "Kind", cell: kindOf, kind: "short" },
          { title: "Held by", cell: holdersOf },
          { title: "Waiting", cell: waitingOf, kind: "number" },
        ])
      : listing.none("No lock that you may read is held, and no election has a candidate."),
    listing.pager(found.next),
    incompleteNote(found),
  ],
};
