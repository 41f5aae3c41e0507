/**
 * Shows the services that are dead, down or unavailable, with the cause, the affected callers, and a button to dismiss
 * dead ones.
 */

import { confirmChange, outdated } from "../confirm.js";
import { changeButton } from "../controls.js";
import { notify } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { badge } from "../lib/table.js";
import { ago, counted, inLine, number } from "../lib/text.js";
import { linkTo } from "../routes.js";
import { mayWriteSome } from "../server/account.js";
import { read } from "../server/api.js";
import { secondary } from "../server/secondary.js";
import { serviceName } from "../server/service_names.js";
import { Updates } from "../server/updates.js";
import { POLL_MS } from "../subscribers/coverage.js";
import { causeOf } from "./wording.js";

const REFRESH_MS = 2000;
const SHOWN_MAX = 5;
/** How many further services are only named. */
const NAMED_MAX = 15;
const CALLERS_MAX = 6;
/** How many services of each health the node sends. */
const LISTED_MAX = 1000;

/**
 * Reads the services without a healthy instance. In the result, `failed` maps names to services with their `health`,
 * the worst first. See `secondary` for `missing`.
 */
export async function readFailed() {
  const {
    dead = [],
    down = [],
    unavailable = [],
    missing,
  } = await secondary("The list of dead services", read("/dead-services"));
  /** @type {Map<string, any>} */
  const failed = new Map([
    ...dead.map((each) => [each.name, { ...each, health: "dead" }]),
    ...down.map((name) => [name, { name, health: "down" }]),
    ...unavailable.map((name) => [name, { name, health: "unavailable" }]),
  ]);
  return { failed, missing };
}

/** Returns the name of the caller in a dependency. The name contains a space unless the caller is a service. */
export const callerOf = ({ caller, user }) => caller || (user ? `user ${user}` : "other programs");

export const FAILED_TITLE = "Services without a healthy instance";

function reasonOf(service) {
  if (service.health === "down") return " has critical instances, and no healthy one.";
  if (service.health === "unavailable")
    return " has only instances that are starting or out of service.";
  const which = service.failed > 1 ? `${number(service.failed)} failed; the last one` : "One";
  return [" lost all its instances ", ago(service.time), `. ${which} ${causeOf(service)}.`];
}

/** Keeps the list of failed services up to date while a view is open. */
export class FailedServices {
  /**
   * @param {() => unknown} changed
   * @param {{callers?: boolean}} options With `callers`, all nodes are also asked who uses the failed services.
   */
  constructor(changed, { callers = false } = {}) {
    this.changed = changed;
    /** @type {Map<string, any>} */
    this.all = new Map();
    this.missing = /** @type {string | undefined} */ (undefined);
    /** @type {any[]} */
    this.dependencies = [];
    this.askAt = callers && mayWriteSome("/services/") ? 0 : Infinity;
    this.loads = { begun: 0, shown: 0 };
    // Poll, because dismissing a service changes no key that an ordinary user may watch.
    this.updates = new Updates(() => this.load(), { pollMs: REFRESH_MS });
    this.load();
  }

  close() {
    this.updates.close();
    this.changed = () => {};
  }

  /** Reads the list again. If the request fails, the previous list is kept. */
  async load() {
    const mine = ++this.loads.begun;
    const { failed, missing } = await readFailed();
    if (mine < this.loads.shown) return;
    this.loads.shown = mine;
    const all = missing ? this.all : failed;
    const differs =
      missing !== this.missing || JSON.stringify([...all]) !== JSON.stringify([...this.all]);
    this.all = all;
    this.missing = missing;
    if (differs) this.changed();
    if (!all.size || performance.now() < this.askAt) return;
    this.askAt = performance.now() + POLL_MS;
    const found = await read("/dependencies").catch(() => null);
    this.dependencies = found?.dependencies ?? this.dependencies;
    this.changed();
  }

  /** Returns a list of up to `SHOWN_MAX` failed services, and a line for the others. */
  panel() {
    const more = [...this.all.keys()].slice(SHOWN_MAX);
    const worstOfMore = this.all.get(more[0])?.health;
    const named = more.slice(0, NAMED_MAX).map(serviceName).join(", ");
    return (
      this.all.size > 0 &&
      h(
        "ul",
        { key: "failed", class: "failed-services", "aria-label": FAILED_TITLE },
        [...this.all.values()].slice(0, SHOWN_MAX).map((each) => this.#item(each)),
        more.length > 0 &&
          h(
            "li",
            { class: worstOfMore },
            h(
              "p",
              null,
              this.all.size >= LISTED_MAX && "At least ",
              h("a", { href: linkTo("services") }, counted(more.length, "more service")),
              ": ",
              inLine(named),
              more.length > NAMED_MAX && ", …",
            ),
          ),
      )
    );
  }

  /** Returns a list like `panel` with only one service, or false if that service is not dead. */
  notice(name) {
    const found = this.all.get(name);
    return (
      found?.health === "dead" &&
      h("ul", { key: "failed", class: "failed-services" }, this.#item(found))
    );
  }

  #item(service) {
    const { name } = service;
    const shown = serviceName(name);
    const callers = this.dependencies
      .filter((each) => each.service === name)
      .map(callerOf)
      .map(serviceName);
    const more = callers.length - CALLERS_MAX;
    return h(
      "li",
      { key: name, class: service.health },
      badge(service.health, "solid"),
      h(
        "p",
        null,
        h("a", { href: linkTo(`services/${name}`) }, h("b", null, inLine(shown))),
        reasonOf(service),
        callers.length > 0 &&
          h(
            "a",
            { class: "callers", href: linkTo("graph", { service: name }) },
            inLine(`Affects ${callers.slice(0, CALLERS_MAX).join(", ")}`),
            more > 0 && ` and ${number(more)} more`,
          ),
      ),
      changeButton(
        service.may_dismiss,
        { class: "small", "aria-label": `Dismiss ${shown}`, onclick: () => this.#dismiss(name) },
        "Dismiss",
      ),
    );
  }

  #dismiss(name) {
    const shown = serviceName(name);
    return confirmChange("dismiss-service", async () => {
      const service = (await read("/dead-services")).dead.find((each) => each.name === name);
      if (!service) throw new Error(`${shown} is no longer reported as dead.`);
      return {
        title: `Dismiss ${shown}`,
        text: [inLine(shown), reasonOf(service)],
        details: h(
          "p",
          null,
          "It is no longer shown as dead to anybody, and its alert ends. That also happens when an instance registers.",
        ),
        action: "Dismiss",
        etag: service.etag,
        apply: async (write) => {
          const { dismissed } = await write("DELETE", `/dead-services/${name}`);
          if (!dismissed) throw outdated();
          notify(`${shown} is dismissed.`);
          await this.load();
        },
      };
    });
  }
}
