/** The tab that lists sessions, shows the keys and locks of each, and lets the user end a session. */

import { confirmChange, outdated } from "../confirm.js";
import { changeButton } from "../controls.js";
import { notify } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { keyIn, keyToUrl } from "../lib/keys.js";
import { below, clipped, clippedPairs, mappingOf, part, properties, table } from "../lib/table.js";
import { counted, inLine, number, showKey, size } from "../lib/text.js";
import { go, linkTo } from "../routes.js";
import { isRoot } from "../server/account.js";
import { read } from "../server/api.js";
import { secondary, showMissing } from "../server/secondary.js";
import { serviceName } from "../server/service_names.js";
import { interfaceName } from "../services/wording.js";
import { backTo, filters, nothing } from "../views/listing.js";
import { lockLink, sessionLink } from "./links.js";
import { kindOf, roleOf } from "./locks.js";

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

const end = (id) =>
  confirmChange("end-session", async () => {
    const { keys, etag } = await read(`/sessions/${id}`);
    const found = await readLocks(id);
    const held = namesOfHeld(found);
    return {
      title: `End session ${id}`,
      text: [
        `It loses its ${counted(keys, "key")}, with the instances and the places in queues that they stand for. `,
        held && [
          "Others can then take ",
          h("b", null, clipped(held)),
          ", even if its program still runs and has not noticed yet. ",
        ],
        "This can't be undone.",
      ],
      details: showMissing(found.missing),
      action: "End session",
      danger: true,
      etag,
      async apply(write) {
        // Compare the locks too, because a waiting session can acquire a lock without any change to its own keys.
        if (namesOfHeld(await readLocks(id)) !== held) throw outdated();
        await write("DELETE", `/sessions/${id}`);
        notify(`Session ${id} has ended.`);
        go(linkTo("sessions"));
      },
    };
  });

/** @type {import("../views/tab_view.js").Page & {parameter: string}} */
const SESSION = {
  parameter: "id",
  head: (listing) => backTo(linkTo(listing.path), "All sessions"),
  async read(listing) {
    const { id } = listing.query("id");
    const session = await read(`/sessions/${id}`);
    return { session, ...(await readLocks(id)) };
  },
  draw: ({ session, locks }) => [
    h(
      "div",
      { class: "heading" },
      h("h2", null, `Session ${session.id}`),
      changeButton(
        session.may_close,
        { class: "danger", onclick: () => end(session.id) },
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
    locks.length > 0 &&
      part(
        "Locks and elections",
        table("Locks and elections", locks, ({ path }) => path, [
          { title: "Name", cell: lockLink },
          { title: "Kind", cell: kindOf },
          { title: "Role", cell: (lock) => lock.contenders.map((own) => roleOf(lock, own)) },
        ]),
      ),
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
      listing.search("Id, user, protocol, metadata or key"),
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
      : nothing(listing.text("search") ? "No session matches." : "No session is open."),
    listing.pager(next),
  ],
};
