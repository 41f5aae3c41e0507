/** Searches keys and values, and shows the results as they arrive. */

import { h } from "../lib/dom.js";
import { keyIn, keyToUrl, textOfKey } from "../lib/keys.js";
import { maskedValue } from "../lib/secrets.js";
import { inLine, inPart, showKey } from "../lib/text.js";
import { linkTo } from "../routes.js";
import { urlOf } from "../server/api.js";
import { Stream } from "../server/stream.js";

const HITS = 100;
/** The number of characters that a snippet shows before the match. */
const BEFORE = 24;
const SNIPPET = 120;

export class Search {
  /**
   * @param {string} text
   * @param {string} prefix
   * @param {() => void} draw
   */
  constructor(text, prefix, draw) {
    this.text = text;
    this.prefix = prefix;
    this.found = /** @type {Map<string, any>} */ (new Map());
    this.done = false;
    this.failure = "";
    const parameters = {
      text: encodeURIComponent(text),
      prefix: keyToUrl(prefix),
      limit: HITS,
      readable: 1,
    };
    this.stream = new Stream(
      urlOf("/search", parameters),
      ({ kind, data }) => {
        if (kind === "entry") this.found.set(keyIn(data), data);
        if (kind === "end") {
          this.done = true;
          this.stream.close();
        }
        draw();
      },
      (failure) => {
        this.failure = failure.status === 403 ? "You may not read the keys here." : failure.message;
        draw();
      },
      { withoutSlot: "stay" },
    );
  }

  close() {
    this.stream.close();
  }

  /** @param {string} current the key that is shown */
  view(current) {
    const hits = [...this.found];
    const message = this.failure
      ? this.failure
      : !this.done
        ? "Searching …"
        : !hits.length
          ? "Nothing found."
          : hits.length >= HITS &&
            `These are the first ${HITS}. Search for more text to see others.`;
    return [
      h(
        "ul",
        { class: "hits" },
        hits.map(([key, entry]) =>
          h(
            "li",
            { key },
            h(
              "a",
              {
                href: linkTo("keys", {
                  key: keyToUrl(key),
                  search: encodeURIComponent(this.text),
                  in: keyToUrl(this.prefix),
                }),
                "aria-current": key === current ? "true" : null,
              },
              h("span", { class: "name" }, this.#marked(textOfKey(key)) ?? showKey(key)),
              h("span", { class: "preview" }, this.#snippet(entry)),
            ),
          ),
        ),
      ),
      message && h("p", { class: "empty", role: "status" }, message),
    ];
  }

  /** Returns a text with all matches highlighted. */
  #marked(text) {
    if (text === null) return null;
    const parts = [];
    const [whole, wanted] = [text.toLowerCase(), this.text.toLowerCase()];
    // Highlight nothing if lowercasing changes the length, because the positions would be wrong.
    if (whole.length !== text.length) return inLine(text);
    let at = 0;
    for (let next; (next = whole.indexOf(wanted, at)) >= 0; at = next + wanted.length) {
      parts.push(
        inPart(text.slice(at, next)),
        h("mark", null, inPart(text.slice(next, next + wanted.length))),
      );
    }
    return [...parts, inPart(text.slice(at))];
  }

  /** Returns the part of a value around the searched text. */
  #snippet(entry) {
    if (entry.value === undefined) return null;
    const value = maskedValue(keyIn(entry), entry).replace(/\s+/g, " ");
    const at = value.toLowerCase().indexOf(this.text.toLowerCase());
    const start = Math.max(0, at - BEFORE);
    return [start > 0 && "… ", this.#marked(value.slice(start, start + SNIPPET))];
  }
}
