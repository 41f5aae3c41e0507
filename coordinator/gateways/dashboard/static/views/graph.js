/** The dependencies between services, as a graph and as a table. The graph can focus on one service. */

import { h, shows } from "../lib/dom.js";
import { badge, below, table } from "../lib/table.js";
import { counted, inLine, number } from "../lib/text.js";
import { linkTo } from "../routes.js";
import { isRoot } from "../server/account.js";
import { read } from "../server/api.js";
import { portableName, serviceName } from "../server/service_names.js";
import { callerOf, readFailed } from "../services/failed.js";
import { missingNodes, notSeen, POLL_MS } from "../subscribers/coverage.js";
import { BOX, layOut } from "../subscribers/layout.js";
import { backTo, filters, nothing } from "./listing.js";
import { TabView } from "./tab_view.js";

/** These limits keep the drawing legible. */
const NODES_MAX = 40;
const EDGES_MAX = 80;
const NEIGHBOURS_MAX = 12;
const ROWS = 50;
const LETTERS_MAX = 19;
/** Matches double-width characters: Chinese, Japanese, Korean and emoji. */
const WIDE = /[\u1100-\u115f\u2e80-\ud7a3\uf900-\ufaff\uff01-\uff60\u{1f300}-\u{3ffff}]/gu;

/** Graph nodes that are not services have a space in their names, so they can't collide with a portable name. */
const ALL = "all services";
const isService = (name) => !name.includes(" ");

const edgeOf = ({ caller, user, service, subscribers, guessed }) => ({
  from: callerOf({ caller, user }),
  to: service || ALL,
  subscribers,
  guessed,
});

const around = (name) => linkTo("graph", { service: encodeURIComponent(name) });

/**
 * Maps each service without a healthy instance to its health, and each other caller of such a service to "affected".
 * @returns {Map<string, string>}
 */
function troublesOf(edges, failed) {
  const troubles = new Map();
  for (const { from, to } of edges) if (failed.has(to)) troubles.set(from, "affected");
  for (const { name, health } of failed.values()) troubles.set(name, health);
  return troubles;
}

const hasFailed = (trouble) => trouble === "dead" || trouble === "down";

/** Returns 2 for a dead or down service, 1 for an unavailable one, and 0 for any other. */
const urgencyOf = (failed, name) =>
  hasFailed(failed.get(name)?.health) ? 2 : Number(failed.has(name));

/** Selects the edges to draw. `middle` is the service in focus, or empty if the whole graph is drawn. */
function toDraw(edges, chosen, failed) {
  const between = edges.filter(({ from, to }) => from !== to);
  const ends = Map.groupBy(
    between.flatMap(({ from, to }) => [from, to]),
    (name) => name,
  );
  if (!chosen && ends.size <= NODES_MAX && between.length <= EDGES_MAX) {
    return { drawn: between, middle: "", omitted: 0 };
  }
  const busiest = () => [...ends].sort(([, one], [, other]) => other.length - one.length);
  const first = (wanted) => busiest().find(([name]) => wanted(name))?.[0];
  const worst = () =>
    first((name) => urgencyOf(failed, name) > 1) ?? first((name) => failed.has(name));
  const middle = chosen || (worst() ?? first(isService) ?? ALL);
  const sides = ["from", "to"].map((end) =>
    between
      .filter((edge) => edge[end] === middle)
      .sort((one, other) => other.subscribers - one.subscribers),
  );
  const drawn = sides.flatMap((side) => side.slice(0, NEIGHBOURS_MAX));
  return { drawn, middle, omitted: sides.flat().length - drawn.length };
}

/** Returns as much of a name as fits into a box. */
function shortened(name) {
  const fits = (text) => [...text.replace(WIDE, "  ")].length <= LETTERS_MAX;
  if (fits(name)) return name;
  const letters = [...name].slice(0, LETTERS_MAX);
  while (!fits(`${letters.join("")}…`)) letters.pop();
  return `${letters.join("")}…`;
}

function box({ id, x, y }, middle, trouble) {
  const name = serviceName(id);
  const text = shortened(name);
  const kind = id === middle ? "middle" : isService(id) ? "" : "other";
  const colour = hasFailed(trouble) ? "failed" : (trouble ?? "");
  const label = trouble ? `${name}: ${trouble}` : name;
  return h(
    "a",
    { key: id, href: around(id), class: `box ${kind} ${colour}`, "aria-label": label },
    h("title", null, label),
    h("rect", { x, y, ...BOX, rx: 6 }),
    h("text", { x: x + BOX.width / 2, y: y + BOX.height / 2 }, text),
  );
}

function drawing(edges, middle, troubles) {
  const isBroken = ({ to }) => hasFailed(troubles.get(to));
  const { width, height, nodes, lines } = layOut(edges);
  const arrow = { viewBox: "0 0 8 8", refX: 8, refY: 4, markerWidth: 6, markerHeight: 6 };
  return h(
    "div",
    { key: "drawing", class: "scrolling drawing" },
    h(
      "svg",
      {
        viewBox: `0 0 ${width} ${height}`,
        // On a narrow screen, the drawing shrinks to 75 % before it scrolls.
        style: { "max-width": `${width}px`, "min-width": `${0.75 * width}px` },
        role: "group",
        "aria-label": "Drawing of the table Dependencies",
      },
      ["arrow", "failed-arrow"].map((id) =>
        h("marker", { id, orient: "auto", ...arrow }, h("path", { d: "M0 0 8 4 0 8z" })),
      ),
      lines.map(({ edge, path }) =>
        h("path", {
          class: `edge ${edge.guessed ? "guessed" : ""} ${isBroken(edge) ? "failed" : ""}`,
          d: path,
          "marker-end": isBroken(edge) ? "url(#failed-arrow)" : "url(#arrow)",
        }),
      ),
      nodes.map((node) => box(node, middle, troubles.get(node.id))),
    ),
  );
}

/** @param {import("./listing.js").Listing} listing */
function rowsOf(edges, listing, troubles) {
  const start = Math.min(Number(listing.tokens.at(-1) ?? 0), edges.length - 1);
  const mark = (word) => word && badge(word, hasFailed(word) ? "solid" : "warning");
  const name = (text) =>
    h(
      "span",
      { class: "tags" },
      h("a", { href: around(text) }, inLine(serviceName(text))),
      mark(troubles.get(text)),
    );
  return [
    table("Dependencies", edges.slice(start, start + ROWS), ({ from, to }) => `${from}\n${to}`, [
      {
        title: "Caller",
        cell: (edge) => [name(edge.from), edge.guessed && below("by its address")],
      },
      { title: "Uses", cell: ({ to }) => name(to) },
      { title: "Subscribers", cell: ({ subscribers }) => number(subscribers), kind: "number" },
    ]),
    listing.pager(start + ROWS < edges.length ? String(start + ROWS) : undefined),
  ];
}

/** The cached response, so that filtering and paging don't query all nodes again. */
let last = /** @type {{time: number, answer: Promise<any>} | null} */ (null);

/** @type {import("./tab_view.js").Tab} */
const GRAPH = {
  name: "",
  title: "Graph of services",
  head(listing) {
    const chosen = portableName(listing.text("service"));
    if (!chosen) return filters(listing.search("Filter services"));
    const page = linkTo(`services/${encodeURIComponent(chosen)}`);
    return [
      backTo(linkTo("graph"), "Whole graph"),
      h(
        "div",
        { class: "heading" },
        h("h2", null, inLine(serviceName(chosen))),
        isService(chosen) && h("a", { class: "button", href: page }, "Open the service"),
      ),
    ];
  },
  async read() {
    if (!last || performance.now() - last.time > POLL_MS) {
      last = { time: performance.now(), answer: read("/dependencies") };
      last.answer.catch(() => (last = null));
    }
    const [answer, failed] = await Promise.all([last.answer, readFailed()]);
    return { ...answer, ...failed };
  },
  draw({ dependencies, total, coverage, failed }, listing) {
    const chosen = portableName(listing.text("service"));
    const search = listing.text("search");
    const all = dependencies.map(edgeOf);
    const troubles = troublesOf(all, failed);
    const matches = (name) =>
      chosen
        ? name === chosen
        : shows(name, search) || shows([serviceName(name), troubles.get(name)], search);
    const edges = all
      .filter(({ from, to }) => matches(from) || matches(to))
      .sort((one, other) => urgencyOf(failed, other.to) - urgencyOf(failed, one.to));
    const used = new Set(all.map(({ to }) => to));
    const unused = [...failed.keys()].filter((name) => matches(name) && !used.has(name));
    const withHealth = (name) => `${serviceName(name)} (${troubles.get(name)})`;
    const { drawn, middle, omitted } = toDraw(edges, chosen, failed);
    const legend = [
      "An arrow leads from a caller to a service that it follows.",
      drawn.some(({ guessed }) => guessed) && " Dashed: the caller is only known by its address.",
      drawn.some(({ from, to }) => troubles.has(from) || troubles.has(to)) &&
        " Red: dead or down. Solid amber: unavailable. Amber outline: it uses such a service.",
    ];
    const broad = dependencies.some(({ service }) => !service) && chosen && isService(chosen);
    const notes = [
      middle &&
        !chosen &&
        `There is too much to draw, so this is only around ${serviceName(middle)}. `,
      omitted > 0 && `The table has ${counted(omitted, "more neighbour")}. `,
      broad && ["Some programs follow ", h("a", { href: around(ALL) }, ALL), ", so this one too."],
    ].filter(Boolean);
    const limited =
      "This has the users of the services that you may register, and your own programs.";
    return [
      missingNodes(coverage),
      total > dependencies.length &&
        h(
          "p",
          { class: "caution" },
          `These are the first ${number(dependencies.length)} of ${number(total)}.`,
        ),
      unused.length > 0 &&
        h(
          "p",
          { class: hasFailed(troubles.get(unused[0])) ? "alarm" : "caution" },
          `No healthy instance, and no caller is seen: ${unused.slice(0, NEIGHBOURS_MAX).map(withHealth).join(", ")}`,
          unused.length > NEIGHBOURS_MAX && ` and ${number(unused.length - NEIGHBOURS_MAX)} more`,
        ),
      notes.length > 0 && h("p", null, notes),
      drawn.length > 0 && [
        drawing(drawn, middle, troubles),
        h("p", { class: "quiet footnote" }, legend),
      ],
      edges.length
        ? rowsOf(edges, listing, troubles)
        : nothing("No such use of a service is seen."),
      !isRoot() && h("p", { class: "quiet footnote" }, limited),
      notSeen(coverage),
    ];
  },
};

export class GraphView extends TabView {
  /** @param {HTMLElement} main */
  constructor(main) {
    super(main, [{ ...GRAPH, item: { ...GRAPH, parameter: "service" } }]);
    last = null;
  }
}
