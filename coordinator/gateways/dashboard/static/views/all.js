/** All views, in the order of their tabs. */

import { mayReadSome, mayWriteSome } from "../server/account.js";
import { AccessView } from "./access.js";
import { ChannelsView } from "./channels.js";
import { ClusterView } from "./cluster.js";
import { ConfigView } from "./config.js";
import { EventsView } from "./events.js";
import { FlagsView } from "./flags.js";
import { GraphView } from "./graph.js";
import { KeysView } from "./keys.js";
import { MachinesView } from "./machines.js";
import { ServicesView } from "./services.js";
import { SessionsView } from "./sessions.js";
import { WebhooksView } from "./webhooks.js";

/**
 * @typedef {object} View
 * @property {(route: import("../routes.js").Route) => void} show
 * @property {() => void} close
 * @property {() => void} [draw] called when the state of the connection has changed
 * @property {() => unknown} [load] reads everything again; called when the node or the majority is back
 * @property {import("../shortcuts.js").Shortcut[]} [shortcuts]
 *
 * @typedef {object} Entry
 * @property {Parameters<typeof import("../lib/icons.js").icon>[0]} name The view's name in URLs, which is also the name
 *   of its icon.
 * @property {string} title
 * @property {string} keys The keyboard shortcut that opens the view.
 * @property {new (main: HTMLElement) => View} View
 * @property {() => boolean} [offered] Returns whether the view has anything for this user.
 * @property {string} [needs] The right that `offered` asks for, unless it is one to read.
 */

const reads = (prefix) => () => mayReadSome(prefix);
const operates = () => mayWriteSome("/services/");

/** @type {Entry[]} */
export const VIEWS = [
  { name: "cluster", title: "Cluster", keys: "g c", View: ClusterView },
  { name: "services", title: "Services", keys: "g s", View: ServicesView },
  {
    name: "graph",
    title: "Graph",
    keys: "g d",
    View: GraphView,
    offered: operates,
    needs: "the right to register a service",
  },
  { name: "machines", title: "Machines", keys: "g m", View: MachinesView },
  { name: "sessions", title: "Sessions", keys: "g l", View: SessionsView },
  { name: "config", title: "Config", keys: "g o", View: ConfigView, offered: reads("/config/") },
  { name: "flags", title: "Flags", keys: "g f", View: FlagsView, offered: reads("/flags/") },
  { name: "channels", title: "Channels", keys: "g h", View: ChannelsView },
  { name: "keys", title: "Keys", keys: "g k", View: KeysView, offered: reads("") },
  { name: "events", title: "Events", keys: "g e", View: EventsView, offered: reads("") },
  { name: "webhooks", title: "Webhooks", keys: "g w", View: WebhooksView },
  { name: "access", title: "Access", keys: "g a", View: AccessView },
];

export const offeredViews = () => VIEWS.filter((entry) => entry.offered?.() ?? true);
