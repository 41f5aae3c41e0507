/** The tab that lists sessions, shows the keys and locks of each, and lets the user end a session. */

import { caution, confirmChange, outdated } from "../confirm.js";
import { changeButton } from "../controls.js";
import { notify } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { keyIn, keyToUrl } from "../lib/keys.js";
import { maskedText } from "../lib/secrets.js";
import { below, clipped, clippedPairs, mappingOf, part, properties, table } from "../lib/table.js";
import { counted, inLine, number, showKey, size } from "../lib/text.js";
import { go, linkTo } from "../routes.js";
import { isRoot } from "../server/account.js";
import { read } from "../server/api.js";
import { secondary, showMissing } from "../server/secondary.js";
import { serviceName } from "../server/service_names.js";
import { interfaceName } from "../services/wording.js";
import { asLeft, backTo, filters, nothing } from "../views/listing.js";
import { lockLink, sessionLink } from "./links.js";
import { incompleteNote, kindOf, roleOf } from "./locks.js";

const seconds = (value) => (value === null ? null : `${number(Number(value.toFixed(1)))} s`);
const ttlOf = (session) => (session.has_ttl ? seconds(session.ttl_s) : "none");
/** Returns the protocol of a session. An etcd lease records none, and a native session may not either. */
const protocolOf = ({ protocol }) => (protocol ? interfaceName(protocol) : "etcd or native");

/** Returns the metadata of a session. If it names a service, the display name replaces the portable name. */
const metadataOf = ({ metadata }) =>
  metadata.service ? { ...metadata, service: serviceName(metadata.service) } : metadata;

const readLocks = (id) =>
  secondary("The locks of this session", read("/locks", { session: id, contenders: 1 }), {
    locks: [],
  });

/** Returns the names of the locks that a session holds, as one text. */
const namesOfHeld = ({ locks }) =>
  locks
    .filter(({ contenders }) => contenders.some(({ holds }) => holds))
    .map(({ name }) => name)
    .join(", ");

/** Returns the locks of a session, each with what the session's program has written about itself. */
const locksOf = (found, nameOf = lockLink) => [
  found.locks.length > 0 &&
    table("Locks and elections", found.locks, ({ path }) => path, [
      { title: "Name", cell: nameOf },
      { title: "Kind", cell: kindOf },
      { title: "Role", cell: (lock) => lock.contenders.map((own) => roleOf(lock, own)) },
      { title: "As", cell: (lock) => lock.contenders.map((own) => clipped(maskedText(own.value))) },
    ]),
  found.next && h("p", { class: "quiet" }, `Only the first ${found.locks.length} are listed.`),
  incompleteNote(found),
];

const WORK = { checks: "runs health checks", deliveries: "delivers webhooks" };

/** Returns a warning if a session is one of the cluster's own. */
function warningOf({ protocol, metadata: { member, purpose } }) {
  if (protocol !== "cluster") return null;
  if (!member) {
    return caution(
      "This is the cluster's own session, and it ends by itself. After a restore, such sessions keep locks closed ",
      "until their former holders have given up, so ending one can let two programs hold a lock.",
    );
  }
  return caution(
    ["This is the own session of the node ", inLine(member), ", not that of a program. "],
    `With it, the node ${WORK[purpose] ?? "does its share of the work"}. `,
    "That work is interrupted until the nodes have divided it anew, and some of it may be repeated.",
  );
}

/**
 * Returns the link to the list that has led to a session, and its text.
 * @returns {[string, string]}
 */
const listOf = (listing) =>
  listing.text("from") === "locks"
    ? [linkTo("sessions/locks"), "All locks and elections"]
    : [linkTo("sessions"), "All sessions"];

const end = (id, list) =>
  confirmChange("end-session", async () => {
    const session = await read(`/sessions/${id}`);
    const { keys, etag } = session;
    const found = await readLocks(id);
    const held = namesOfHeld(found);
    return {
      title: `End session ${id}`,
      text: [
        `It loses its ${counted(keys, "key")}, and so any lock, instance or place in a queue. `,
        held && [
          "Others can then take ",
          h("b", null, clipped(held)),
          ", even if its program still runs and has not noticed yet. ",
        ],
        "This can't be undone.",
      ],
      details: [
        warningOf(session),
        properties([
          ["User", inLine(session.user ?? "")],
          ["Protocol", protocolOf(session)],
          ["Metadata", clippedPairs(metadataOf(session))],
          ["First key", session.first_key && h("code", null, clipped(session.first_key))],
        ]),
        locksOf(found, ({ name }) => h("b", null, clipped(name))),
        showMissing(found.missing),
      ],
      action: "End session",
      danger: true,
      etag,
      async apply(write) {
        // Compare the locks too, because a waiting session can acquire a lock without any change to its own keys.
        if (namesOfHeld(await readLocks(id)) !== held) throw outdated();
        await write("DELETE", `/sessions/${id}`);
        notify(`Session ${id} has ended.`);
        go(asLeft(list));
      },
    };
  });

/** @type {import("../views/tab_view.js").Page & {parameter: string}} */
const SESSION = {
  parameter: "id",
  head: (listing) => backTo(...listOf(listing)),
  async read(listing) {
    const { id } = listing.query("id");
    const session = await read(`/sessions/${id}`);
    return { session, ...(await readLocks(id)) };
  },
  draw: ({ session, ...found }, listing) => [
    h(
      "div",
      { class: "heading" },
      h("h2", null, `Session ${session.id}`),
      changeButton(
        session.may_close,
        { class: "danger", onclick: () => end(session.id, listOf(listing)[0]) },
        "End session",
      ),
    ),
    properties([
      ["User", inLine(session.user ?? "")],
      ["Protocol", protocolOf(session)],
      ["TTL", ttlOf(session)],
      ["Time left", session.has_ttl && (seconds(session.left_s) ?? "not known without a leader")],
      ["Grace after a disconnect", seconds(session.disconnect_grace_s)],
    ]),
    Object.keys(session.metadata).length > 0 && part("Metadata", mappingOf(metadataOf(session))),
    (found.locks.length > 0 || found.incomplete) && part("Locks and elections", locksOf(found)),
    part("Keys", keysOf(session)),
  ],
};

function keysOf({ owned, keys }) {
  if (!keys) return nothing(isRoot() ? "It has no keys." : "It has no keys that you may read.");
  const link = (key) =>
    h("a", { class: "code", href: linkTo("keys", { key: keyToUrl(key) }) }, showKey(key));
  return [
    table("Keys", owned, (entry) => keyIn(entry), [
      { title: "Key", cell: (entry) => link(keyIn(entry)) },
      { title: "Size", cell: (entry) => size(entry.size), kind: "number" },
    ]),
    keys > owned.length &&
      h("p", { class: "quiet" }, `And ${counted(keys - owned.length, "more key")}.`),
  ];
}

/** @type {import("../views/tab_view.js").Tab} */
export const SESSIONS = {
  name: "",
  title: "Sessions",
  item: SESSION,
  head: (listing) =>
    filters(
      listing.search("Id, user, protocol, metadata or first key"),
      !isRoot() && h("span", { class: "quiet" }, "Only your own sessions are listed."),
    ),
  read: (listing) => read("/sessions", { ...listing.query("search"), limit: 100 }),
  draw: ({ sessions, next }, listing) => [
    sessions.length > 0
      ? table("Sessions", sessions, ({ id }) => id, [
          { title: "Session", cell: ({ id }) => sessionLink(id), kind: "short" },
          { title: "Protocol", cell: protocolOf, kind: "short" },
          { title: "User", cell: ({ user }) => inLine(user ?? "") },
          {
            title: "Keys",
            cell: ({ keys, first_key: first }) =>
              first
                ? [
                    h("code", null, clipped(first)),
                    keys > 1 && below(`and ${number(keys - 1)} more`),
                  ]
                : number(keys),
          },
          { title: "Metadata", cell: (session) => clippedPairs(metadataOf(session)) },
          { title: "TTL", cell: ttlOf, kind: "number" },
        ])
      : listing.none("No session is open."),
    listing.pager(next),
  ],
};
