/** Services and their instances: health, and what an operator does with them. */

import { ask, attempt, notify } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { ago, counted, inLine, number } from "../lib/text.js";
import { mayWrite } from "../server/account.js";
import { change, read } from "../server/api.js";
import { SplitView } from "./split_view.js";

const PREFIX = "/services/";

const CONDITIONS = { passing: "good", warning: "warning", critical: "bad" };
const TAKEN_OUT = ["draining", "maintenance"];

export class ServicesView extends SplitView {
  /** @param {HTMLElement} main */
  constructor(main) {
    super(main, { view: "services", prefix: PREFIX, noun: "services", opensFirst: true });
    /** Pages of instances. */
    this.pages = 1;
  }

  /** @param {import("../routes.js").Route} route */
  show(route) {
    if (route.name !== this.name) this.pages = 1;
    super.show(route);
  }

  async readItems() {
    const services = [];
    let next;
    do {
      const page = await read("/services", { next });
      services.push(...page.services);
      next = page.next;
    } while (next);
    return services;
  }

  /** Returns a service with its instances, as many as the user wants to see. */
  async readItem(name) {
    const path = `/services/${encodeURIComponent(name)}`;
    const service = await read(path);
    for (let page = 1; page < this.pages && service.next; page++) {
      const more = await read(path, { next: service.next });
      service.instances.push(...more.instances);
      service.next = more.next;
    }
    return service;
  }

  describe(service) {
    const { healthy, instances } = service;
    return {
      dot: healthOf(service),
      note: `${number(healthy)}/${number(instances)}`,
      title: `${healthy} of ${instances} are healthy`,
    };
  }

  summary() {
    const service = this.items?.find((each) => each.name === this.name);
    return service && h("span", { class: "quiet" }, summaryOf(service));
  }

  hint() {
    if (this.items?.length === 0) {
      return h(
        "div",
        { class: "empty" },
        h("p", null, "Programs that register here are found by others, for example with"),
        h("pre", null, "coordctl register web --address 10.0.0.7 --port 8080 -- ./server"),
      );
    }
    return h("p", { class: "empty" }, "Choose a service to see its instances.");
  }

  detail() {
    const { item: service } = this;
    return [
      service.instances.length > 0 && this.#table(service.instances),
      service.next && this.#more(),
      service.instances.length === 0 &&
        h("p", { class: "empty" }, "It has no instances at the moment."),
      service.removed.length > 0 &&
        h(
          "section",
          { class: "removed" },
          h("h2", null, "Recently removed"),
          h(
            "ol",
            null,
            service.removed.map((each) =>
              h(
                "li",
                { key: `${each.id} ${each.time}` },
                h("b", null, each.id),
                h("span", null, reasonOf(each)),
                ago(each.time),
              ),
            ),
          ),
        ),
    ];
  }

  #more() {
    const load = () => {
      this.pages += 1;
      this.load();
    };
    return h(
      "p",
      { class: "cut" },
      "There are more instances. ",
      h("button", { type: "button", class: "link", onclick: load }, "Show more"),
    );
  }

  #table(instances) {
    const titles = ["Instance", "State", "Zone", "Version", "Weight", "Registered"];
    return h(
      "div",
      { class: "scrolling" },
      h(
        "table",
        { class: "rows instances" },
        h(
          "thead",
          null,
          h(
            "tr",
            null,
            titles.map((title) =>
              h("th", { scope: "col", class: title === "Weight" ? "number" : null }, title),
            ),
            h("th", { scope: "col" }, h("span", { class: "only-read-aloud" }, "Actions")),
          ),
        ),
        h(
          "tbody",
          null,
          instances.map((instance) => this.#instance(instance)),
        ),
      ),
    );
  }

  #instance(instance) {
    const metadata = Object.entries(instance.metadata ?? {});
    const cell = (title, value, kind = "") =>
      h(
        "td",
        { "data-title": title, class: value == null || value === "" ? "none" : kind },
        value ?? "",
      );
    return h(
      "tr",
      { key: instance.id },
      h(
        "th",
        { scope: "row" },
        inLine(instance.id),
        h("code", null, endpointOf(instance)),
        metadata.length > 0 &&
          h(
            "small",
            null,
            metadata.map(([name, value]) => [h("span", null, inLine(`${name}=${value}`)), " "]),
          ),
      ),
      h(
        "td",
        { class: "state" },
        h("span", { class: `badge ${CONDITIONS[instance.state] ?? ""}` }, instance.state),
        instance.note && h("small", null, inLine(instance.note)),
        TAKEN_OUT.includes(instance.state) &&
          instance.state_author &&
          h("small", null, "by ", inLine(instance.state_author), ", ", ago(instance.state_set)),
      ),
      cell("Zone", instance.zone),
      cell("Version", instance.version),
      cell("Weight", instance.weight, "number"),
      cell("Registered", ago(instance.registered)),
      h("td", { class: "buttons" }, this.#buttons(instance)),
    );
  }

  #buttons(instance) {
    const writable = mayWrite(`${PREFIX}${this.name}/state/${instance.id}`);
    const button = (label, run, kind = "") =>
      h(
        "button",
        {
          type: "button",
          class: `small ${kind}`,
          disabled: !writable,
          title: writable ? null : "You may not change this service.",
          "aria-label": `${label} ${instance.id}`,
          onclick: run,
        },
        label,
      );
    return [
      TAKEN_OUT.includes(instance.state)
        ? button("Resume", () => this.#setState(instance, "up"))
        : [
            button("Drain", () => this.#ask(instance, "draining")),
            button("Maintenance", () => this.#ask(instance, "maintenance")),
          ],
      button("Remove", () => this.#remove(instance), "danger"),
    ];
  }

  /** Asks for a reason before an instance is taken out of service. */
  async #ask(instance, state) {
    const drain = state === "draining";
    const answer = await ask(
      drain ? `Drain ${instance.id}` : `Put ${instance.id} into maintenance`,
      drain
        ? "It finishes its current work and gets no new work."
        : "It gets no work until you resume it.",
      drain ? "Drain" : "Start maintenance",
      { fields: [{ name: "reason", label: "Reason, for others", placeholder: "optional" }] },
    );
    if (answer) this.#setState(instance, state, answer.reason);
  }

  #setState(instance, state, reason = "") {
    return this.#change("POST", instance, "/state", reason ? { state, reason } : { state });
  }

  async #remove(instance) {
    const answer = await ask(
      `Remove ${instance.id}`,
      "Callers no longer find it. If its program still runs, it may register again; to take it out of service, drain it.",
      "Remove",
      { danger: true },
    );
    if (answer && (await this.#change("DELETE", instance))) notify(`${instance.id} is removed.`);
  }

  #change(method, instance, path = "", document = /** @type {unknown} */ (undefined)) {
    return attempt(async () => {
      const name = encodeURIComponent(instance.id);
      await change(method, `/services/${this.name}/${name}${path}`, document);
      await this.load();
    });
  }
}

const healthOf = ({ healthy, instances }) =>
  healthy === instances ? (instances ? "good" : "") : healthy ? "warning" : "bad";

const endpointOf = ({ address, port }) =>
  address.includes(":") ? `[${address}]:${port}` : `${address}:${port}`;

const summaryOf = ({ instances, healthy }) =>
  `${counted(instances, "instance")}, ${number(healthy)} healthy`;

const CAUSES = {
  deregistered: "removed by an operator",
  deleted: "signed off",
  session_expired: "fell silent until its session expired",
  session_closed: "closed its session",
  connection_lost: "lost its connection",
  check_failed: "failed its health check for too long",
};

/** Returns why an instance is gone, and who removed it unless the cluster did. */
function reasonOf({ cause, author }) {
  const text = CAUSES[cause] ?? cause.replaceAll("_", " ");
  return author && author !== "system" ? [text, ": ", h("b", null, inLine(author))] : text;
}
