/** Tells a view when keys have changed from which its data is made, so that it reads the data again. */

import { keyIn } from "../lib/keys.js";
import { mayReadSome } from "./account.js";
import { urlOf } from "./api.js";
import { Stream } from "./stream.js";

/** Keys often change together, for example while a program starts. */
const SETTLE_MS = 250;
const POLL_MS = 5000;

/**
 * @typedef {object} Changes
 * @property {Set<string>} keys those that have changed
 * @property {number} unknown any key may have changed up to this revision
 */

export class Updates {
  /**
   * @param {(changes: Changes) => unknown} notice called soon after changes; the longer it takes, the less often
   * @param {{prefix?: string, pollMs?: number}} options `prefix`: that of the keys; none: calls regularly
   */
  constructor(notice, { prefix, pollMs = POLL_MS }) {
    this.notice = notice;
    this.pollMs = pollMs;
    this.stream = /** @type {Stream | null} */ (null);
    this.settling = 0;
    this.settleMs = SETTLE_MS;
    this.polling = 0;
    this.changes = /** @type {Changes} */ ({ keys: new Set(), unknown: 0 });
    if (prefix && mayReadSome(prefix)) this.#follow(prefix);
    else this.#poll();
  }

  close() {
    this.stream?.close();
    clearTimeout(this.settling);
    clearInterval(this.polling);
  }

  /** @param {string} prefix */
  #follow(prefix) {
    const settle = () => {
      this.settling ||= setTimeout(async () => {
        const { changes } = this;
        this.settling = 0;
        this.changes = { keys: new Set(), unknown: 0 };
        const began = performance.now();
        await this.notice(changes);
        // A large catalog changes all the time, and one page must not keep its node busy.
        this.settleMs = Math.min(Math.max(SETTLE_MS, 4 * (performance.now() - began)), POLL_MS);
      }, this.settleMs);
    };
    let begun = false;
    const receive = ({ kind, data }) => {
      if (kind === "progress") return;
      if (kind === "change") for (const each of data.changes) this.changes.keys.add(keyIn(each));
      else this.changes.unknown = begun ? Infinity : Math.max(this.changes.unknown, data.revision);
      begun = true;
      settle();
    };
    const url = urlOf("/watch", {
      prefix: encodeURIComponent(prefix),
      value_limit: 0,
      readable: 1,
    });
    const refused = (failure) => {
      this.changes.unknown = Infinity;
      settle();
      if (failure.isGap) this.#follow(prefix);
      else this.#poll();
    };
    this.stream = new Stream(url, receive, refused, { withoutSlot: "restart" });
  }

  #poll() {
    const notice = () => document.hidden || this.notice({ keys: new Set(), unknown: Infinity });
    this.polling ||= setInterval(notice, this.pollMs);
  }
}
