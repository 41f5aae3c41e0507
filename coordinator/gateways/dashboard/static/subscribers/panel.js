/** The panel "Who uses this service?" on the page of a service. It polls for its own data while it is shown. */

import { h, render } from "../lib/dom.js";
import { badge, below, table } from "../lib/table.js";
import { ago, counted, inLine, number } from "../lib/text.js";
import { linkTo } from "../routes.js";
import { account, mayReadAll, mayWriteAll } from "../server/account.js";
import { read } from "../server/api.js";
import { serviceLink } from "../services/table.js";
import { interfaceName } from "../services/wording.js";
import { isIncomplete, missingNodes, notSeen, POLL_MS } from "./coverage.js";

/** The number of rows shown at first, and the maximum number of rows read. */
const FIRST = 10;
const LIMIT = 500;

const quiet = (text) => h("span", { class: "quiet" }, text);

function ownServices({ services, guessed }) {
  if (!services.length) return quiet("no known service");
  const links = services.map((name, at) => [
    at > 0 && (guessed ? " or " : ", "),
    serviceLink(name),
  ]);
  return [links, guessed && below("by its address")];
}

/**
 * @param {number} readAt When the subscribers were read.
 * @returns {import("../lib/table.js").Column[]}
 */
const columns = (readAt) => [
  { title: "Its service", cell: ownServices },
  { title: "User", cell: ({ user }) => (user === null ? quiet("hidden") : inLine(user)) },
  {
    title: "Address",
    cell: ({ address }) => (address === null ? quiet("hidden") : h("code", null, inLine(address))),
  },
  {
    title: "Interface",
    cell: (each) => [
      inLine(interfaceName(each.interface)),
      each.follows_all && below("follows all services, or many"),
    ],
  },
  {
    title: "Seen",
    cell: ({ watches, idle_s: idle }) =>
      watches
        ? badge(counted(watches, "open watch", "open watches"), "good")
        : ago(new Date(readAt - idle * 1000).toISOString()),
    kind: "short",
  },
];

class Panel {
  /** @param {string} service */
  constructor(service) {
    this.service = service;
    this.account = account.value;
    this.element = document.createElement("section");
    this.element.className = "part subscribers";
    this.data = /** @type {any} */ (null);
    this.readAt = 0;
    this.failure = "";
    this.whole = false;
    this.ended = false;
    this.draw();
    this.load();
  }

  async load() {
    try {
      this.data = await read(`/subscribers/${encodeURIComponent(this.service)}`, { limit: LIMIT });
      this.readAt = Date.now();
    } catch (error) {
      // Discard the old list, because it could lead somebody to retire a service that is in use.
      this.data = null;
      this.failure = `This can't be told now: ${/** @type {Error} */ (error).message}`;
    }
    this.draw();
    this.wait();
  }

  wait() {
    setTimeout(() => {
      if (!this.element.isConnected) this.ended = true;
      else if (document.hidden) this.wait();
      else this.load();
    }, POLL_MS);
  }

  draw() {
    const graph = linkTo("graph", { service: encodeURIComponent(this.service) });
    render(
      this.element,
      h(
        "div",
        { class: "heading" },
        h("h2", null, "Who uses this service?"),
        h("a", { class: "button", href: graph }, "Show in the graph"),
      ),
      this.data ? this.list() : h("p", { class: "quiet" }, this.failure || "Asking all nodes …"),
    );
  }

  list() {
    const { subscribers, total, coverage } = this.data;
    const shown = this.whole ? subscribers : subscribers.slice(0, FIRST);
    const toggle = () => {
      this.whole = !this.whole;
      this.draw();
    };
    const none = isIncomplete(coverage) ? "The other nodes see nobody." : "No node sees anybody.";
    return [
      missingNodes(coverage),
      total ? table("Subscribers", shown, (_, at) => at, columns(this.readAt)) : h("p", null, none),
      total > FIRST &&
        h(
          "p",
          { key: "more" },
          `${number(shown.length)} of ${number(total)}. `,
          total > LIMIT && this.whole && [h("code", null, "coordctl subscribers"), " lists more. "],
          h(
            "button",
            { key: "toggle", type: "button", class: "link", onclick: toggle },
            this.whole ? "Show fewer" : "Show more",
          ),
        ),
      shown.some(({ user }) => user === null) &&
        h("p", { class: "quiet footnote" }, "Only the role root sees who other users are."),
      notSeen(coverage),
    ];
  }
}

let current = /** @type {Panel | null} */ (null);

/**
 * Returns the panel of a service, or null unless the user may both discover and register the service.
 * @param {string} service
 */
export function subscribersOf(service) {
  const keys = `/services/${service}/`;
  if (!mayReadAll(keys) || !mayWriteAll(`${keys}instances/`)) return null;
  if (!current || current.ended || current.service !== service || current.account !== account.value)
    current = new Panel(service);
  return current.element;
}
