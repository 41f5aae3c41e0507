/** The history of a key, which shows who changed what and when, and lets the user restore a version. */

import { reportKeyChange } from "../config/effect.js";
import { changeButton } from "../controls.js";
import { notify } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { icon } from "../lib/icons.js";
import { keyFields } from "../lib/keys.js";
import { maskedBytes, shownOnce } from "../lib/secrets.js";
import { inLine, number, size, when } from "../lib/text.js";
import { mayWrite } from "../server/account.js";
import { change } from "../server/api.js";
import { loading } from "../server/connection.js";
import { showChanges } from "./comparison.js";
import { checkEntry, readValueBefore, readVersions } from "./entry.js";
import { formsOf, showValue } from "./value.js";

/** @typedef {import("./entry.js").Version} Version */

const NOTHING = new Uint8Array();
const PAGE = 50;

export class History {
  /**
   * @param {string} key
   * @param {() => void} draw
   */
  constructor(key, draw) {
    this.key = key;
    this.draw = draw;
    /** @type {Version[] | null} */
    this.versions = null;
    this.pages = 1;
    this.hasOlder = false;
    this.failure = "";
    /** The changed lines of opened versions, by revision. */
    this.opened = /** @type {Map<number, import("../lib/dom.js").Child>} */ (new Map());
    /** Why programs can't use a version, by revision. A version is checked whenever it is opened or restored. */
    this.faults = /** @type {Map<number, string | undefined>} */ (new Map());
    this.load();
  }

  async load() {
    try {
      const versions = [];
      let next;
      for (let page = 0; page < this.pages && (next || !page); page++) {
        const found = await readVersions(this.key, PAGE, next);
        versions.push(...found.versions);
        ({ next } = found);
      }
      const first = !this.versions;
      this.versions = versions;
      this.hasOlder = !!next;
      this.failure = "";
      if (first && versions.length) this.#toggle(versions[0]);
    } catch (error) {
      this.failure = /** @type {Error} */ (error).message;
    }
    this.draw();
  }

  /** @param {Version} version */
  async #bytesOf({ revision }) {
    const bytes = await readValueBefore(this.key, revision + 1);
    if (!bytes) throw new Error("This version is no longer kept.");
    return bytes;
  }

  /** Asks the node why programs could not use a version. Returns the reason, if there is one. */
  async #check(revision, bytes) {
    const { fault } = await checkEntry(this.key, bytes, { restores: true });
    this.faults.set(revision, fault);
    return fault;
  }

  /** Expands or collapses the diff of a version. */
  async #toggle(version) {
    const { revision, created, deleted } = version;
    if (!this.opened.delete(revision)) {
      this.opened.set(revision, h("p", { class: "empty" }, loading()));
      this.draw();
      try {
        const [now, before] = await Promise.all([
          this.#bytesOf(version),
          created ? NOTHING : readValueBefore(this.key, revision),
        ]);
        // If this check fails, Restore repeats it and reports the error.
        if (!deleted && mayWrite(this.key)) this.#check(revision, now).then(this.draw, () => {});
        this.opened.set(revision, this.#difference(before, now, deleted));
      } catch (error) {
        this.opened.set(revision, h("p", { class: "fault" }, /** @type {Error} */ (error).message));
      }
    }
    this.draw();
  }

  /** Returns what a version has changed, or only its value if the version before is unknown. */
  #difference(before, now, deleted) {
    if (before && (deleted || now.length || before.length))
      return showChanges(before, now, this.key);
    const value = shownOnce(() => {
      const bytes = maskedBytes(this.key, now);
      return showValue(bytes, formsOf(bytes)[0], true, () => {});
    });
    return [
      !before && h("p", { class: "cut" }, "The version before this one is no longer kept."),
      !deleted && value,
    ];
  }

  /**
   * @param {Version} version
   * @param {import("./entry.js").Entry | null} entry The key's current entry.
   */
  async #restore(version, entry) {
    try {
      const fault = await this.#check(version.revision, await this.#bytesOf(version));
      const newer = this.versions?.findLast(({ revision }) => revision > version.revision);
      if (fault) throw new Error(`That version can't be used: ${fault}`);
      const { revision } = await change("POST", "/restore", {
        ...keyFields(this.key, "key"),
        // The version's own revision may be compacted, so name the last one at which the key had it.
        revision: newer ? newer.revision - 1 : version.revision,
        replaces: entry?.revision ?? 0,
      });
      const text = `The value of revision ${number(version.revision)} is restored.`;
      reportKeyChange(this.key, revision, text, entry);
      this.draw();
    } catch (error) {
      const { message, reason } = /** @type {import("../server/api.js").Failure} */ (error);
      const changed = reason === "REVISION_MISMATCH";
      const text = changed ? "Somebody has just changed this key. Look at that first." : message;
      notify(text, { failed: true });
    }
    this.load();
  }

  /**
   * @param {import("./entry.js").Entry | null} entry The key's current entry, or null if the key does not exist.
   * @param {boolean} writable
   */
  view(entry, writable) {
    if (!this.versions) return h("p", { class: "empty" }, this.failure || loading());
    const list = h(
      "ol",
      { class: "history" },
      this.versions.map((version) => {
        const changes = this.opened.get(version.revision);
        const fault = this.faults.get(version.revision);
        const current = version.revision === entry?.revision;
        return h(
          "li",
          { key: version.revision },
          h(
            "div",
            { class: "version" },
            h(
              "button",
              {
                type: "button",
                class: "unfold",
                "aria-expanded": !!changes,
                onclick: () => this.#toggle(version),
              },
              icon("open"),
              h("b", null, number(version.revision)),
              when(version.time),
              h("span", null, version.author ? inLine(version.author) : ""),
              h("span", { class: "quiet" }, version.deleted ? "deleted" : size(version.size)),
            ),
            fault && h("span", { class: "badge bad", title: fault }, "can't be used"),
            current
              ? h("span", { class: "badge" }, "current")
              : !version.deleted &&
                  changeButton(
                    writable && !fault,
                    {
                      class: "small",
                      "aria-label": `Restore revision ${version.revision}`,
                      onclick: () => this.#restore(version, entry),
                    },
                    "Restore",
                  ),
          ),
          changes,
        );
      }),
    );
    return [list, this.failure && h("p", { class: "fault" }, this.failure), this.#end()];
  }

  /** Returns the offer of older versions, or else says why the list ends if that is not the key's creation. */
  #end() {
    const more = () => {
      this.pages += 1;
      this.load();
    };
    const button = h(
      "button",
      { type: "button", class: "link", onclick: more },
      "Show older versions",
    );
    if (this.hasOlder) return h("p", { class: "cut" }, button);
    const oldest = this.versions?.at(-1);
    const text = oldest ? "Older versions are no longer kept." : "No version of this key is kept.";
    return !oldest?.created && h("p", { class: "cut" }, text);
  }
}
