/** The pane for a folder, which previews all keys with a prefix and has the buttons that act on all of them. */

import { changeButton, readOnly } from "../controls.js";
import { ask, notify } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { icon } from "../lib/icons.js";
import { folderOf, keyFromText, keyIn, keyToUrl, textOfKey } from "../lib/keys.js";
import { maskedValue, secretsButton } from "../lib/secrets.js";
import { counted, inLine, showKey, size } from "../lib/text.js";
import { go, linkTo } from "../routes.js";
import {
  endOf,
  mayReadAll,
  mayWrite,
  mayWriteAll,
  mayWriteSome,
  readableBelow,
} from "../server/account.js";
import { read } from "../server/api.js";
import { loading } from "../server/connection.js";
import { drafts, Editor } from "./editor.js";
import { copyKeys, deleteKeys, exportKeys, importKeys, possibleMoves } from "./moving.js";

const PAGE = 100;
const PREVIEW_BYTES = 200;
/** For a folder with more keys than this, Copy and Rename are offered without asking the node first. */
const EXAMINED_MAX = 1000;
/** How long to wait after a change before reloading, so that a burst of changes causes only one reload. */
const SETTLE_MS = 300;

export class FolderPane {
  /**
   * @param {string} prefix
   * @param {() => void} draw
   */
  constructor(prefix, draw) {
    this.prefix = prefix;
    this.draw = draw;
    /** @type {any[] | null} */
    this.entries = null;
    this.count = 0;
    this.possible = { copy: false, rename: false };
    this.failure = "";
    this.pages = 1;
    this.settling = 0;
    this.load();
  }

  close() {
    clearTimeout(this.settling);
  }

  async load() {
    if (!mayReadAll(this.prefix)) return;
    try {
      const entries = [];
      let next;
      for (let page = 0; page < this.pages; page++) {
        const found = await read("/range", {
          prefix: keyToUrl(this.prefix),
          limit: PAGE,
          value_limit: PREVIEW_BYTES,
          next,
        });
        if (!page) this.count = found.count;
        entries.push(...found.entries);
        next = found.next;
        if (!next) break;
      }
      this.entries = entries;
      this.failure = "";
      if (this.prefix.endsWith("/")) {
        this.possible =
          this.count > EXAMINED_MAX
            ? { copy: true, rename: true }
            : await possibleMoves(this.prefix, { isFolder: true });
      }
    } catch (error) {
      const { message, status } = /** @type {import("../server/api.js").Failure} */ (error);
      if (status === 0) return;
      this.entries = null;
      this.failure = message;
    }
    this.draw();
  }

  /** @param {{key: string}[]} changes */
  apply(changes) {
    if (this.settling || !changes.some((change) => change.key.startsWith(this.prefix))) return;
    this.settling = setTimeout(() => {
      this.settling = 0;
      this.load();
    }, SETTLE_MS);
  }

  async #copy(move) {
    const to = await copyKeys(this.prefix, { move, isFolder: true });
    if (to) go(linkTo("keys", { folder: keyToUrl(to) }));
  }

  view() {
    const writable = mayWriteAll(this.prefix);
    const readable = mayReadAll(this.prefix);
    const action = (allowed, name, label, run, kind = "") =>
      changeButton(allowed, { class: kind, onclick: run }, icon(name), label);
    const parent = folderOf(this.prefix);
    const up = parent === this.prefix ? null : { folder: keyToUrl(parent) };
    const content = readable ? this.#table() : this.#parts();
    return [
      h(
        "header",
        { class: "title" },
        h(
          "a",
          { class: "back", href: linkTo("keys"), "aria-label": "Back to the tree" },
          icon("back"),
        ),
        h(
          "h1",
          { class: "code" },
          up && parent && h("a", { href: linkTo("keys", up) }, showKey(parent)),
          h("b", null, this.prefix ? showKey(this.prefix.slice(parent.length)) : "All keys"),
        ),
        this.entries && h("span", { class: "quiet" }, counted(this.count, "key")),
        secretsButton(content),
      ),
      h(
        "div",
        { class: "actions" },
        action(
          mayWriteSome(this.prefix),
          "add",
          "New key",
          () => createKey(this.prefix),
          "primary",
        ),
        readable &&
          h(
            "button",
            { type: "button", onclick: () => exportKeys(this.prefix) },
            icon("download"),
            "Export",
          ),
        action(writable, "upload", "Import", () => importKeys(this.prefix)),
        readable &&
          this.count > 0 &&
          this.prefix.length > 1 && [
            action(mayWriteSome("") && this.possible.copy, "copy", "Copy", () => this.#copy(false)),
            action(writable && this.possible.rename, "rename", "Rename", () => this.#copy(true)),
            action(writable, "remove", "Delete all", () => deleteKeys(this.prefix), "danger"),
          ],
        !mayWriteSome(this.prefix) && readOnly(),
      ),
      content,
    ];
  }

  /** Returns the parts of the folder that the user may read. */
  #parts() {
    const parts = readableBelow(this.prefix);
    if (!parts.length) return h("p", { class: "empty" }, "You may not read the keys here.");
    const part = ({ start, end }) => {
      const isKey = end === `${start}\0`;
      const isPrefix = end === endOf(start);
      const link = isKey ? { key: keyToUrl(start) } : { folder: keyToUrl(start) };
      const extent = isKey
        ? "this key"
        : isPrefix
          ? "all keys that begin with this"
          : ["up to ", end === null ? "the last key" : showKey(end), ", through the search"];
      const content = [
        h("span", { class: "name" }, showKey(start)),
        h("span", { class: "preview" }, extent),
      ];
      return h(
        "li",
        { key: start },
        h(
          isKey || isPrefix ? "a" : "div",
          { href: isKey || isPrefix ? linkTo("keys", link) : null },
          content,
        ),
      );
    };
    return [h("h2", null, "What you may read"), h("ul", { class: "entries" }, parts.map(part))];
  }

  #table() {
    if (!this.entries) return h("p", { class: "empty" }, this.failure || loading());
    if (!this.entries.length) return h("p", { class: "empty" }, "There are no keys here.");
    return [
      h(
        "ul",
        { class: "entries" },
        this.entries.map((entry) => {
          const key = keyIn(entry);
          return h(
            "li",
            { key },
            h(
              "a",
              { href: linkTo("keys", { key: keyToUrl(key) }) },
              h("span", { class: "name" }, showKey(key.slice(this.prefix.length) || key)),
              previewOf(entry),
            ),
          );
        }),
      ),
      this.entries.length < this.count &&
        h(
          "p",
          { class: "cut" },
          `These are the first ${counted(this.entries.length, "key")}. `,
          h(
            "button",
            {
              type: "button",
              class: "link",
              onclick: () => {
                this.pages += 1;
                this.load();
              },
            },
            "Show more",
          ),
        ),
    ];
  }
}

/**
 * Asks for the name of a new key, and opens the editor for its value.
 *
 * @param {string} folder
 */
export async function createKey(folder) {
  const answer = await ask("New key", "You write its value next.", "Continue", {
    fields: [{ name: "key", label: "Name", value: textOfKey(folder) || "/", code: true }],
  });
  if (!answer?.key) return;
  const key = keyFromText(answer.key);
  if (!mayWrite(key)) {
    notify(["You may not write ", h("code", null, showKey(key)), "."], { failed: true });
    return;
  }
  if (!drafts.has(key)) new Editor(key, null);
  go(linkTo("keys", { key: keyToUrl(key) }));
}

/** Returns the beginning of a value in one line. */
export function previewOf(entry) {
  if (entry.size === 0) return h("span", { class: "preview quiet" }, "empty");
  if (entry.value === undefined)
    return h("span", { class: "preview quiet" }, `${size(entry.size)}, not text`);
  return h(
    "span",
    { class: "preview" },
    inLine(
      maskedValue(keyIn(entry), entry)
        .trim()
        .replace(/\s*\n\s*/g, " "),
    ),
    entry.truncated && " …",
  );
}
