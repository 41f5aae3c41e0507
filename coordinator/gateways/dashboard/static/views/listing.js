/** The filters and the current page of a paginated list. Both are stored in the URL. */

import { h } from "../lib/dom.js";
import { icon } from "../lib/icons.js";
import { maskedText } from "../lib/secrets.js";
import { number } from "../lib/text.js";
import { go, linkTo, textOf } from "../routes.js";

/** The link with which each list was last shown, by the link to its first page without filters. */
const lastLinks = new Map();

/**
 * Returns the link to a list as the user left it, with its filters and its page.
 * @param {string} href
 */
export const asLeft = (href) => lastLinks.get(href) ?? href;

export class Listing {
  /** @param {() => unknown} load reads the list again, and draws it */
  constructor(load) {
    this.load = load;
    this.path = "";
    /** @type {Record<string, string>} The parameters of the route, still percent-encoded. */
    this.parameters = {};
    /** @type {string[]} The page tokens, from the second page up to the current page. */
    this.tokens = [];
  }

  /**
   * Takes the filters and the page from a route.
   * @param {string} path
   * @param {Record<string, string>} parameters
   * @param {boolean} isList Whether the route shows the list itself, and not one of its items.
   */
  show(path, parameters, isList) {
    this.path = path;
    this.parameters = parameters;
    this.tokens = parameters.pages?.split(",").filter(Boolean) ?? [];
    if (isList) lastLinks.set(linkTo(path), linkTo(path, parameters));
  }

  /** @param {string} name The name of the parameter to decode. */
  text(name) {
    return textOf(this.parameters[name]);
  }

  /**
   * Returns the parameters for a request: the named filters that have a value, and the page token. The filter `search`
   * becomes the parameter `text`, which searches all columns.
   * @param {...string} names
   */
  query(...names) {
    // Trim the search text, because text that was copied from a table or a log often has spaces around it.
    const given = names
      .map((name) =>
        name === "search" ? ["text", this.text(name).trim()] : [name, this.text(name)],
      )
      .map(([name, value]) => [name, encodeURIComponent(value) || null]);
    return { ...Object.fromEntries(given), next: this.tokens.at(-1) };
  }

  /**
   * Changes parameters, and goes to the page that `tokens` lead to.
   * @param {Record<string, string>} texts
   * @param {string[]} [tokens]
   */
  set(texts, tokens = []) {
    const encoded = Object.entries(texts).map(([name, text]) => [name, encodeURIComponent(text)]);
    const changed = { ...Object.fromEntries(encoded), pages: tokens.join(",") };
    go(linkTo(this.path, { ...this.parameters, ...changed }), { replace: true });
  }

  /**
   * Returns what a page without rows says.
   * @param {string} empty The text for a list that has no rows at all.
   */
  none(empty) {
    if (this.tokens.length) return nothing("There are no more after the previous page.");
    return nothing(this.text("search") ? "Nothing matches this filter." : empty);
  }

  /** Returns a search field that updates its filter on each keystroke. */
  search(label, name = "search") {
    return h(
      "div",
      { key: name, class: "search" },
      icon("search"),
      h("input", {
        type: "search",
        placeholder: label,
        "aria-label": label,
        maxlength: 512,
        autocapitalize: "none",
        spellcheck: "false",
        value: this.text(name),
        oninput: (event) => this.set({ [name]: event.target.value }),
      }),
    );
  }

  /**
   * Returns a drop-down list that sets the filter `name`.
   * @param {string} label
   * @param {string} name
   * @param {[string, string][]} options Pairs of a value and its text. The first option is the default.
   */
  choice(label, name, options) {
    const chosen = this.text(name) || options[0][0];
    // Keep the selected value in the list even if it is no longer among the options.
    const all = options.some(([value]) => value === chosen)
      ? options
      : [...options, [chosen, chosen]];
    return h(
      "select",
      {
        key: name,
        "aria-label": label,
        value: chosen,
        onchange: (event) => this.set({ [name]: event.target.value }),
      },
      all.map(([value, text]) => h("option", { key: value, value }, text)),
    );
  }

  /**
   * Returns a drop-down list of values with their counts, or null if there are no values and the filter is not set.
   * @param {string} label
   * @param {string} name
   * @param {string} all The text of the option that turns the filter off.
   * @param {Record<string, number>} counts
   * @param {(value: string) => string} [show]
   */
  counted(label, name, all, counts, show = (value) => maskedText(value).slice(0, 60)) {
    const values = Object.keys(counts).sort();
    if (!values.length && !this.text(name)) return null;
    /** @type {(value: string) => [string, string]} */
    const option = (value) => [value, `${show(value)} (${number(counts[value])})`];
    return this.choice(label, name, [["", all], ...values.map(option)]);
  }

  /**
   * Returns the buttons for the previous and next page, or null if there is only one page.
   * @param {string | undefined} next the token of the next page
   */
  pager(next, [back, forth] = ["Previous", "Next"]) {
    const { tokens } = this;
    if (!next && !tokens.length) return null;
    const button = (label, wanted) =>
      h(
        "button",
        {
          type: "button",
          // Don't use `disabled`, which would make the button lose the keyboard focus.
          "aria-disabled": !wanted,
          onclick: () => wanted && this.set({}, wanted),
        },
        label,
      );
    return h(
      "nav",
      { key: "pager", class: "pager", "aria-label": "Pages" },
      button(back, tokens.length > 0 && tokens.slice(0, -1)),
      h("span", { class: "quiet" }, `Page ${tokens.length + 1}`),
      button(forth, next && tokens.at(-1) !== next && [...tokens, next]),
    );
  }
}

/** @param {...import("../lib/dom.js").Child} controls */
export const filters = (...controls) => h("div", { key: "filters", class: "toolbar" }, controls);

/** @param {...import("../lib/dom.js").Child} text */
export const nothing = (...text) => h("p", { class: "empty" }, text);

/**
 * Returns the link from an item to its list.
 *
 * @param {string} href
 * @param {string} text
 */
export const backTo = (href, text) =>
  h("a", { class: "up", href: asLeft(href) }, icon("back"), text);
