/** A view that shows a table of all items, or a list beside the selected item. It reloads when the items change. */

import { h, oncePerFrame, render, shows } from "../lib/dom.js";
import { icon } from "../lib/icons.js";
import { secretsButton } from "../lib/secrets.js";
import { counted, inLine } from "../lib/text.js";
import { go, linkTo } from "../routes.js";
import { isRoot } from "../server/account.js";
import { connection, loading } from "../server/connection.js";
import { secondary, showMissing } from "../server/secondary.js";
import { Updates } from "../server/updates.js";
import { asLeft, Listing, nothing } from "./listing.js";

/**
 * @typedef {object} Kind
 * @property {string} view The view's name in URLs.
 * @property {string} [prefix] The prefix of the keys to watch for changes of the items.
 * @property {number} [pollMs] The polling interval for items that are not stored in keys.
 * @property {string} noun The plural word for the items, such as "flags".
 * @property {string} [title] The title of the table. A view without a title has no table, and opens with the list.
 */

/** The number of items drawn at first, and added by each click on "Show more". */
const PAGE = 200;
/** How many items each key moves the focus in the list. */
const STEPS = {
  ArrowDown: 1,
  ArrowUp: -1,
  PageDown: 10,
  PageUp: -10,
  Home: -Infinity,
  End: Infinity,
};

/**
 * Moves the focus among the links of the list, which is a single stop for the Tab key.
 * @param {KeyboardEvent} event
 */
function moveInList(event) {
  if (!(event.key in STEPS) || event.altKey || event.ctrlKey || event.metaKey) return;
  const links = [.../** @type {HTMLElement} */ (event.currentTarget).querySelectorAll("a")];
  const at = links.findIndex((link) => link === event.target);
  const wanted = (at < 0 ? links.length : at) + STEPS[event.key];
  links[Math.max(0, Math.min(wanted, links.length - 1))]?.focus();
  event.preventDefault();
}

/** The base class of such views. Subclasses override the placeholder methods from `readItems` to `hint`. */
export class SplitView {
  /**
   * @param {HTMLElement} main
   * @param {Kind} kind
   */
  constructor(main, kind) {
    this.main = main;
    this.kind = kind;
    this.name = "";
    /** @type {Record<string, string>} */
    this.parameters = {};
    this.filter = "";
    this.shownMax = PAGE;
    /** The name of the item in the list that last had the focus. */
    this.focused = "";
    this.closed = false;
    /** @type {any[] | null} */
    this.items = null;
    /** The data of the selected item, from `readItem`. */
    this.item = /** @type {any} */ (null);
    /** The data of the table, from `readRows`. `tableListing` holds the table's filters. */
    this.rows = /** @type {any} */ (null);
    this.tableListing = new Listing(() => this.load());
    /** The sequence numbers of the last load that began, and of the load whose result is shown. */
    this.loads = { begun: 0, shown: 0 };
    this.failure = "";
    /** Whether `readItem` works without the list. If so, `missing` holds the error when the list can't be read. */
    this.readsItemAlone = true;
    this.missing = "";
    this.shortcuts = [
      {
        keys: "/",
        does: `Filter ${kind.noun}`,
        run: () => /** @type {HTMLElement | null} */ (main.querySelector(".search input"))?.focus(),
      },
    ];
    this.draw = oncePerFrame(() => this.closed || this.#draw());
    this.updates = new Updates((changes) => this.update(changes), kind);
  }

  /** @returns {Promise<any[]>} the items of the list, each with a `name` */
  async readItems() {
    return [];
  }

  /** @returns {Promise<any>} the data of the table */
  async readRows() {
    return null;
  }

  /** @returns {import("../lib/dom.js").Child} */
  table() {
    return null;
  }

  /**
   * Reads the data that `detail` shows for an item.
   * @param {string} name
   * @returns {Promise<any>}
   */
  async readItem(name) {
    return name;
  }

  /**
   * Returns how an item looks in the list.
   *
   * @param {any} item
   * @returns {{dot?: string, note?: import("../lib/dom.js").Child, title?: string}}
   */
  describe(item) {
    return item;
  }

  /**
   * Returns the display name of an item.
   * @param {string} name
   */
  label(name) {
    return name;
  }

  /** @returns {import("../lib/dom.js").Child} the controls to create or open an item, shown with the list or table */
  creation() {
    return null;
  }

  /** @returns {import("../lib/dom.js").Child} the content beside the name of the selected item */
  summary() {
    return null;
  }

  /** @returns {import("../lib/dom.js").Child} */
  detail() {
    return null;
  }

  /** @returns {import("../lib/dom.js").Child} the content beside the list while no item is selected */
  hint() {
    return null;
  }

  /** @param {import("../routes.js").Route} route */
  show({ name, parameters }) {
    if (name !== this.name) {
      this.item = this.rows = null;
      this.failure = this.focused = "";
    }
    this.tableListing.show(this.kind.view, parameters, !name);
    this.name = name;
    this.parameters = parameters;
    this.load();
    this.draw();
  }

  close() {
    this.closed = true;
    this.updates.close();
  }

  get showsTable() {
    return !this.name && !!this.kind.title;
  }

  /** Returns a link to an item. */
  linkTo(name, parameters = {}) {
    return linkTo(`${this.kind.view}/${encodeURIComponent(name)}`, parameters);
  }

  /** @param {import("../server/updates.js").Changes} changes */
  update(changes) {
    return this.load();
  }

  async load() {
    const { name, parameters } = this;
    const { loads } = this;
    const number = ++loads.begun;
    const isOld = () =>
      name !== this.name || parameters !== this.parameters || number < loads.shown;
    try {
      if (this.showsTable) {
        const rows = await this.readRows();
        connection.gain();
        if (isOld()) return;
        this.rows = rows;
      } else {
        const listed = this.readItems().then((items) => {
          this.items = items;
          connection.gain();
          return {};
        });
        const list = name && this.readsItemAlone ? secondary("The list", listed) : listed;
        this.missing = (await list).missing;
        if (this.closed) return;
        const item = name ? await this.readItem(name) : null;
        if (isOld()) return;
        this.item = item;
      }
      loads.shown = number;
      this.failure = "";
    } catch (error) {
      const { message, status } = /** @type {import("../server/api.js").Failure} */ (error);
      if (status === 0) connection.lose();
      if (isOld() || status === 0) return;
      this.item = this.rows = null;
      this.failure = message;
    }
    this.draw();
  }

  #draw() {
    if (this.showsTable) {
      const content = this.rows ? this.table() : nothing(this.failure || loading());
      const heading = h(
        "div",
        { key: "heading", class: "heading" },
        h("h1", null, this.kind.title),
        secretsButton(content),
        this.creation(),
      );
      render(this.main, h("div", { key: "table", class: "page" }, heading, content));
      return;
    }
    render(
      this.main,
      h(
        "div",
        { class: `split ${this.name ? "chosen" : ""}` },
        h("aside", { "aria-label": `All ${this.kind.noun}` }, this.#list()),
        h("section", { class: "detail" }, this.name ? this.#chosen() : this.hint()),
      ),
    );
  }

  #list() {
    const { noun } = this.kind;
    const matches = (item) =>
      !this.filter ||
      shows(item.name, this.filter) ||
      shows([this.label(item.name), this.describe(item).note], this.filter);
    const found = this.items?.filter(matches) ?? [];
    const shown = this.items && found.slice(0, this.shownMax);
    const named = (name) => shown?.find((item) => item.name === name);
    const tabStop = named(this.focused) ?? named(this.name) ?? shown?.[0];
    const showMore = () => {
      const firstNew = this.shownMax;
      this.shownMax += PAGE;
      this.#draw();
      /** @type {HTMLElement} */ (this.main.querySelectorAll(".choices a")[firstNew])?.focus();
    };
    return [
      h(
        "div",
        { class: "search" },
        icon("search"),
        h("input", {
          type: "search",
          placeholder: `Filter ${noun}`,
          "aria-label": `Filter ${noun}`,
          value: this.filter,
          oninput: (event) => {
            this.filter = event.target.value;
            this.shownMax = PAGE;
            this.draw();
          },
          onkeydown: (event) => {
            if (event.key === "Enter" && !event.isComposing && shown?.length)
              go(this.linkTo(shown[0].name));
          },
        }),
      ),
      showMissing(this.missing),
      !shown && !this.missing && h("p", { class: "empty" }, this.failure || loading()),
      shown?.length === 0 &&
        h(
          "p",
          { class: "empty" },
          this.filter
            ? "Nothing has such a name."
            : `No ${noun} ${isRoot() ? "yet" : "that you may see"}.`,
        ),
      h(
        "ul",
        {
          key: "choices",
          class: "choices",
          "aria-label": `List of ${noun}; the arrow keys move in it`,
          onkeydown: moveInList,
        },
        shown?.map((item) => {
          const { dot, note, title } = this.describe(item);
          return h(
            "li",
            { key: item.name },
            h(
              "a",
              {
                href: this.linkTo(item.name),
                "aria-current": item.name === this.name ? "true" : null,
                tabindex: item === tabStop ? 0 : -1,
                onfocus: () => {
                  this.focused = item.name;
                  this.draw();
                },
              },
              dot != null && h("span", { class: `dot ${dot}` }),
              h("b", null, inLine(this.label(item.name))),
              h("span", { class: "quiet", title }, note),
            ),
          );
        }),
        found.length > this.shownMax &&
          h(
            "li",
            { key: "\nmore", class: "cut" },
            `${this.shownMax} of ${counted(found.length, noun, noun)}. `,
            h("button", { type: "button", class: "link", onclick: showMore }, "Show more"),
          ),
      ),
      this.creation(),
    ];
  }

  #chosen() {
    const content = this.item
      ? this.detail()
      : h("p", { class: "empty" }, this.failure || loading());
    return [
      h(
        "header",
        { class: "title" },
        h(
          "a",
          {
            class: `back ${this.kind.title ? "to-table" : ""}`,
            href: asLeft(linkTo(this.kind.view)),
            "aria-label": `All ${this.kind.noun}`,
          },
          icon("back"),
        ),
        h("h1", { tabindex: -1 }, inLine(this.label(this.name))),
        this.summary(),
        secretsButton(content),
      ),
      content,
    ];
  }
}
