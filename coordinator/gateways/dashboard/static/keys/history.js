/** The history of a key, which shows who changed what and when, and lets the user restore a version. */

import { reportKeyChange } from "../config/effect.js";
import { changeButton } from "../controls.js";
import { notify } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { icon } from "../lib/icons.js";
import { keyFields } from "../lib/keys.js";
import { inLine, number, size, when } from "../lib/text.js";
import { mayWrite } from "../server/account.js";
import { change } from "../server/api.js";
import { showChanges } from "./comparison.js";
import { checkEntry, readEntry, readVersions } from "./entry.js";

/** @typedef {import("./entry.js").Version} Version */

const NOTHING = new Uint8Array();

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
    this.failure = "";
    /** The changed lines of opened versions, by revision. */
    this.opened = /** @type {Map<number, import("../lib/dom.js").Child>} */ (new Map());
    /** Why programs can't use a version, by revision. A version is checked whenever it is opened or restored. */
    this.faults = /** @type {Map<number, string | undefined>} */ (new Map());
    this.load();
  }

  async load() {
    try {
      const first = !this.versions;
      this.versions = await readVersions(this.key);
      this.failure = "";
      if (first && this.versions.length) this.#toggle(0);
    } catch (error) {
      this.failure = /** @type {Error} */ (error).message;
    }
    this.draw();
  }

  async #bytesOf(version) {
    if (!version || version.deleted) return NOTHING;
    return (await readEntry(this.key, version.revision)).bytes;
  }

  /** Asks the node why programs could not use a version. Returns the reason, if there is one. */
  async #check(revision, bytes) {
    const { fault } = await checkEntry(this.key, bytes, { restores: true });
    this.faults.set(revision, fault);
    return fault;
  }

  /** Expands or collapses the diff of a version. */
  async #toggle(index) {
    const versions = this.versions ?? [];
    const { revision, deleted } = versions[index];
    if (!this.opened.delete(revision)) {
      this.opened.set(revision, h("p", { class: "empty" }, "Loading …"));
      this.draw();
      try {
        const [now, before] = await Promise.all([
          this.#bytesOf(versions[index]),
          this.#bytesOf(versions[index + 1]),
        ]);
        // If this check fails, Restore repeats it and reports the error.
        if (!deleted && mayWrite(this.key)) this.#check(revision, now).then(this.draw, () => {});
        const same = !deleted && !now.length && !before.length;
        this.opened.set(
          revision,
          same
            ? h("p", { class: "empty" }, "The value is empty.")
            : showChanges(before, now, this.key),
        );
      } catch (error) {
        this.opened.set(revision, h("p", { class: "fault" }, /** @type {Error} */ (error).message));
      }
    }
    this.draw();
  }

  /**
   * @param {Version} version
   * @param {import("./entry.js").Entry | null} entry The key's current entry.
   */
  async #restore(version, entry) {
    try {
      const { bytes } = await readEntry(this.key, version.revision);
      const fault = await this.#check(version.revision, bytes);
      if (fault) throw new Error(`That version can't be used: ${fault}`);
      const { revision } = await change("POST", "/restore", {
        ...keyFields(this.key, "key"),
        revision: version.revision,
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
    if (!this.versions) return h("p", { class: "empty" }, this.failure || "Loading …");
    return h(
      "ol",
      { class: "history" },
      this.versions.map((version, index) => {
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
                onclick: () => this.#toggle(index),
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
  }
}
