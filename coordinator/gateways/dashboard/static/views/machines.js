/** The machines on which instances run. */

import { h } from "../lib/dom.js";
import { below, clipped } from "../lib/table.js";
import { inLine, number } from "../lib/text.js";
import { linkTo } from "../routes.js";
import { MACHINE } from "../services/machine_page.js";
import {
  choicesOf,
  HEALTH_COLUMN,
  HEALTHS,
  INSTANCES_COLUMN,
  INTERFACE_COLUMN,
  readRows,
  serviceLink,
  times,
  valuesOf,
} from "../services/table.js";
import { nothing } from "./listing.js";
import { overview } from "./overview.js";
import { TabView } from "./tab_view.js";

/** @type {import("../lib/table.js").Column[]} */
const COLUMNS = [
  {
    title: "Machine",
    order: "name",
    cell: ({ name, names, more }) => [
      h("a", { href: linkTo("machines", { machine: encodeURIComponent(name) }) }, inLine(name)),
      below(clipped(names.join(", "))),
      more.names > 0 && below(`and ${number(more.names)} more`),
    ],
  },
  HEALTH_COLUMN,
  INSTANCES_COLUMN,
  {
    title: "Services",
    cell: (row) =>
      valuesOf(row, "services", (name, count) =>
        h("span", null, serviceLink(name), count > 1 && times(count)),
      ),
  },
  INTERFACE_COLUMN,
];

/** @type {import("./tab_view.js").Tab} */
const MACHINES = {
  name: "",
  title: "Machines",
  item: MACHINE,
  read: (listing) => readRows("/machines", listing),
  draw: (page, listing) => [
    page.partial &&
      h("p", { key: "partial", class: "quiet" }, "Only the services that you may see are counted."),
    overview(
      {
        title: "Machines",
        noun: "machine",
        search: "Address, name or service",
        healths: HEALTHS,
        columns: COLUMNS,
        choices: choicesOf(page, listing),
        empty: nothing("A machine appears here when an instance registers with its address."),
      },
      page,
      listing,
    ),
  ],
};

export class MachinesView extends TabView {
  /** @param {HTMLElement} main */
  constructor(main) {
    super(main, [MACHINES], "/services/");
  }
}
