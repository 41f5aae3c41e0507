/** A view with one or more tabs. The current tab reloads every few seconds, or when its keys change. */

import { h, oncePerFrame, render } from "../lib/dom.js";
import { secretsButton } from "../lib/secrets.js";
import { linkTo } from "../routes.js";
import { connection, loading } from "../server/connection.js";
import { showMissing } from "../server/secondary.js";
import { Updates } from "../server/updates.js";
import { Listing, nothing } from "./listing.js";

/**
 * @typedef {object} Page
 * @property {(listing: Listing) => Promise<any>} read
 * @property {(data: any, listing: Listing) => import("../lib/dom.js").Child} draw
 * @property {(listing: Listing) => import("../lib/dom.js").Child} [head] Draws the header, even without data.
 *
 * @typedef {object} TabEntry
 * @property {string} name The tab's name in URLs. It is empty for the first tab.
 * @property {string} title
 * @property {() => boolean} [offered]
 * @property {Page & {parameter: string}} [item] The page that replaces the tab's own if the URL has `parameter`.
 *
 * @typedef {Page & TabEntry} Tab
 */

const POLL_MS = 3000;

export class TabView {
  /**
   * @param {HTMLElement} main
   * @param {Tab[]} tabs
   * @param {string} [prefix] The pages reload when a key with this prefix changes. Without a prefix, they poll.
   */
  constructor(main, tabs, prefix) {
    this.main = main;
    this.view = "";
    this.tabs = tabs.filter((tab) => tab.offered?.() ?? true);
    this.tab = this.tabs[0];
    /** @type {Page} */
    this.page = this.tab;
    /** Identifies the tab and the item that are shown. */
    this.place = "";
    this.data = /** @type {any} */ (null);
    this.failure = "";
    this.closed = false;
    /** A marker that identifies the request in flight, or null if there is none. */
    this.reading = /** @type {object | null} */ (null);
    this.listing = new Listing(() => this.load());
    this.shortcuts = [
      { keys: "/", does: "Filter", run: () => main.querySelector("input")?.focus() },
    ];
    this.draw = oncePerFrame(() => this.closed || this.#draw());
    // Skip a poll while a request is in flight. Always reload after a change, which that request may have missed.
    const update = () => (!prefix && this.reading) || this.load();
    this.updates = new Updates(update, { prefix, pollMs: POLL_MS });
  }

  /** @param {import("../routes.js").Route} route */
  show({ view, name, parameters }) {
    this.view = view;
    const tab = (this.tab = this.tabs.find((each) => each.name === name) ?? this.tabs[0]);
    const item = (tab.item && parameters[tab.item.parameter]) ?? "";
    this.page = tab.item && item ? tab.item : tab;
    const place = `${tab.name}?${item}`;
    if (place !== this.place) {
      this.place = place;
      this.data = null;
      this.failure = "";
      this.main.scrollTop = 0;
    }
    this.listing.show(this.#pathOf(tab), parameters, !item);
    this.load();
    this.draw();
  }

  close() {
    this.closed = true;
    this.updates.close();
  }

  async load() {
    const reading = (this.reading = {});
    try {
      const data = await this.page.read(this.listing);
      connection.gain();
      if (reading !== this.reading) return;
      this.data = data;
      this.failure = "";
    } catch (error) {
      if (reading !== this.reading) return;
      const { message, status } = /** @type {import("../server/api.js").Failure} */ (error);
      if (status === 0) {
        // Keep showing the old data; the banner says how old it is.
        connection.lose();
      } else {
        this.data = null;
        this.failure = message;
      }
    }
    this.reading = null;
    this.draw();
  }

  /** @param {Tab} tab */
  #pathOf({ name }) {
    return name ? `${this.view}/${name}` : this.view;
  }

  #draw() {
    const { page, listing, data } = this;
    const link = (tab) =>
      h(
        "a",
        {
          class: "button",
          href: linkTo(this.#pathOf(tab)),
          "aria-current": tab === this.tab ? "true" : null,
        },
        tab.title,
      );
    const content = data ? page.draw(data, listing) : nothing(this.failure || loading());
    const several = this.tabs.length > 1;
    render(
      this.main,
      h(
        "div",
        { class: "page" },
        h(
          "div",
          { class: "heading" },
          h("h1", { class: several ? "only-read-aloud" : null }, this.tab.title),
          several && h("nav", { class: "actions", "aria-label": "Parts" }, this.tabs.map(link)),
          secretsButton(content),
        ),
        h(
          "div",
          { key: this.place, class: "stack" },
          page.head?.(listing),
          showMissing(data?.missing),
          content,
        ),
      ),
    );
  }
}
