/** One instance: what it registered, its checks, and what happened to it. */

import { h } from "../lib/dom.js";
import { maskedText, maskedUrl } from "../lib/secrets.js";
import { below, clipped, mappingOf, part, properties, table } from "../lib/table.js";
import { ago, inLine, visible, when } from "../lib/text.js";
import { linkTo } from "../routes.js";
import { read } from "../server/api.js";
import { sessionLink } from "../sessions/links.js";
import { instanceButtons } from "./actions.js";
import { authorOf, causeOf, endpointOf, stateBadge, stateOf, tagsOf } from "./wording.js";

/** How many changes of an instance the node sends. */
const CHANGES_MAX = 50;

const INTERFACES = {
  native: "the client library or gRPC",
  http: "the HTTP API",
  consul: "Consul's API",
  eureka: "Eureka's API",
  zookeeper: "ZooKeeper's protocol (Curator)",
};

/**
 * @param {string} service
 * @param {string} id
 */
export const readInstance = (service, id) =>
  read(`/services/${encodeURIComponent(service)}/${encodeURIComponent(id)}`);

/**
 * @param {string} service
 * @param {any} found the result of `readInstance`
 * @param {() => unknown} changed
 */
export function instancePage(service, found, changed) {
  const { instance, key, machine, interface: way, checks, changes } = found;
  const removal = instance.state === "removed" && changes.find(({ kind }) => kind === "removed");
  const ports = Object.entries(instance.ports).map(([name, { port, protocol }]) =>
    h("div", null, `${name}: `, h("code", null, `${port}/${protocol}`)),
  );
  return [
    h(
      "div",
      { key: "heading", class: "heading" },
      h("h2", null, inLine(instance.id)),
      h("div", { class: "actions" }, instanceButtons(service, instance, changed)),
    ),
    properties([
      [
        "State",
        [stateOf(instance, Infinity), removal && below(causeOf(removal), ", ", ago(removal.time))],
      ],
      ["Address", endpointOf(instance)],
      [
        "Machine",
        !removal &&
          machine &&
          h("a", { href: linkTo("machines", { machine: encodeURIComponent(machine) }) }, machine),
      ],
      ["Further ports", ports],
      ["Tags", tagsOf(instance.tags)],
      ["Zone", instance.zone],
      ["Version", instance.version],
      ["Weight", instance.weight],
      ["Registered", instance.registered && ago(instance.registered)],
      ["Registered through", INTERFACES[way] ?? way ?? "the client library, gRPC or the HTTP API"],
      ["Session", removal ? instance.session : sessionOf(instance)],
      ["Key", h("a", { class: "code", href: linkTo("keys", { key }) }, key)],
    ]),
    Object.keys(instance.metadata).length > 0 && part("Metadata", mappingOf(instance.metadata)),
    checks.length > 0 && part("Health checks", checksOf(checks)),
    part(
      "Recent changes",
      table(
        "Recent changes",
        changes,
        ({ revision, kind, check }) => `${revision} ${kind} ${check}`,
        [
          { title: "Time", cell: ({ time }) => when(time), kind: "short" },
          { title: "Change", cell: (change) => CHANGES[change.kind](change) },
          { title: "By", cell: authorOf },
          { title: "Revision", cell: ({ revision }) => revision, kind: "number" },
        ],
      ),
      changes.length === CHANGES_MAX &&
        h("p", { class: "quiet" }, `Only the last ${CHANGES_MAX} are shown.`),
    ),
  ];
}

const sessionOf = ({ session }) =>
  session ? sessionLink(session) : "none: it stays until it is removed";

const checksOf = (checks) =>
  table("Health checks", checks, ({ name }) => name, [
    {
      title: "Check",
      cell: ({ id, kind, target, interval_s: intervalS }) => [
        clipped(id),
        below(clipped(kind), intervalS && `, every ${intervalS} s`),
        below(clipped(target?.includes("://") ? maskedUrl(target) : maskedText(target), 200)),
      ],
    },
    { title: "State", cell: ({ state }) => stateBadge(state), kind: "short" },
    {
      title: "Last output",
      cell: ({ output, time, target }) => [
        output && h("pre", null, visible(maskedText(output))),
        // A probe's result is stored only when its state or cause changes, so `time` is not the time of the last probe.
        time && below(target ? "when its result last changed, " : "first reported ", ago(time)),
      ],
    },
  ]);

const CHANGES = {
  registered: () => "Registered",
  changed: ({ fields }) => (fields ? `Changed its ${fields.join(", ")}` : "Changed its definition"),
  state: ({ state, note }) => ["Set to ", stateBadge(state), below(clipped(maskedText(note), 300))],
  check: ({ check_id: id, state, note }) => [
    "Check ",
    h("b", null, clipped(id)),
    " ",
    stateBadge(state),
    below(clipped(maskedText(note), 300)),
  ],
  removed: (change) => [
    `Removed: ${causeOf(change)}`,
    change.explanation && below(maskedText(change.explanation)),
  ],
};
