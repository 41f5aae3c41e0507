/** The view of services and their instances, with their health and the actions for operators. */

import { h } from "../lib/dom.js";
import { counted, number } from "../lib/text.js";
import { read } from "../server/api.js";
import { portableName, serviceName } from "../server/service_names.js";
import { absentList, readAbsent } from "../services/absent.js";
import { FailedServices } from "../services/failed.js";
import { instanceList, readInstances } from "../services/instance_list.js";
import { instancePage, readInstance } from "../services/instance_page.js";
import { HEALTHS, readRows, serviceTable } from "../services/table.js";
import { subscribersOf } from "../subscribers/panel.js";
import { backTo, Listing } from "./listing.js";
import { SplitView } from "./split_view.js";

export class ServicesView extends SplitView {
  /** @param {HTMLElement} main */
  constructor(main) {
    super(main, { view: "services", prefix: "/services/", noun: "services", title: "Services" });
    this.listing = new Listing(() => this.load());
    this.failed = new FailedServices(() => this.load());
  }

  close() {
    this.failed.close();
    super.close();
  }

  /** @param {import("../server/updates.js").Changes} changes */
  async update(changes) {
    // Load the failed services first, so that a dead service is never shown in grey as merely empty.
    await this.failed.load();
    return super.update(changes);
  }

  /** @param {import("../routes.js").Route} route */
  show(route) {
    if (route.parameters.instance !== this.parameters.instance) this.item = null;
    const path = `services/${encodeURIComponent(route.name)}`;
    this.listing.show(path, route.parameters, !route.parameters.instance);
    super.show(route);
  }

  readRows() {
    return withAbsent(readRows("/overview/services", this.tableListing));
  }

  table() {
    return [
      serviceTable(this.rows, this.tableListing),
      absentList(this.rows.absent, this.tableListing.load),
    ];
  }

  /** Returns all services. Dead services come first, and services that were shut down come last. */
  async readItems() {
    let page = await read("/services");
    const { services, emptied } = page;
    while (page.next) {
      page = await read("/services", { next: page.next });
      services.push(...page.services);
    }
    const present = new Set(services.map(({ name }) => name));
    const gone = emptied.filter((name) => !present.has(name));
    const without = (name) => ({ name, instances: 0, healthy: 0, gone: true });
    const isDead = (name) => this.failed.all.get(name)?.health === "dead";
    const dead = [...this.failed.all.keys()].filter(isDead);
    return [
      ...dead.map((name) => ({ ...without(name), dead: true })),
      ...[...services, ...gone.map(without)].filter(({ name }) => !isDead(name)),
    ];
  }

  async readItem(name) {
    const { tokens } = this.listing;
    const id = this.listing.text("instance");
    const item = await (id
      ? readInstance(name, id)
      : withAbsent(readInstances(name, this.listing), name));
    // Ignore the response if the user has moved to another page meanwhile.
    return tokens === this.listing.tokens ? item : this.item;
  }

  label(name) {
    return serviceName(name);
  }

  describe(service) {
    const { health, healthy, instances, gone, dead } = service;
    if (dead) return { dot: "bad", note: "dead", title: "It lost all its instances." };
    return {
      dot: HEALTHS[health]?.[1] ?? "",
      note: gone ? "none left" : `${number(healthy)}/${number(instances)}`,
      title: summaryOf(service),
    };
  }

  summary() {
    const service = this.items?.find((each) => each.name === portableName(this.name));
    return service && h("span", { class: "quiet" }, summaryOf(service));
  }

  detail() {
    const { item, listing } = this;
    const name = portableName(this.name);
    if (!item.instance) {
      return [
        this.failed.notice(name),
        instanceList(name, item, listing),
        absentList(item.absent, listing.load),
        subscribersOf(name),
      ];
    }
    return [backTo(this.linkTo(name), "All instances"), instancePage(name, item, listing.load)];
  }
}

/**
 * Adds the maintenances of absent instances to the result of a request.
 * @param {Promise<any>} request
 * @param {string} [service]
 */
async function withAbsent(request, service) {
  const [found, absent] = await Promise.all([request, readAbsent(service)]);
  return { ...found, absent };
}

const summaryOf = ({ instances, healthy, warning }) =>
  `${counted(instances, "instance")}, ${number(healthy)} healthy` +
  (warning ? ` (${number(warning)} with a warning)` : "");
