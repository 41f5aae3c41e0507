/** Notifies a view when the keys behind its data have changed, so that the view reads the data again. */

import { keyIn } from "../lib/keys.js";
import { mayReadSome } from "./account.js";
import { urlOf } from "./api.js";
import { Stream } from "./stream.js";

/** The minimum time to collect changes. Keys often change in bursts, for example while a program starts. */
const SETTLE_MS = 250;
const POLL_MS = 5000;

/**
 * @typedef {object} Changes
 * @property {Set<string>} keys The keys that are known to have changed.
 * @property {number} unknown Up to this revision, any other key may have changed too.
 */

export class Updates {
  /**
   * @param {(changes: Changes) => unknown} notice Called soon after changes. A slow callback is called less often.
   * @param {{prefix?: string, pollMs?: number}} options `prefix` selects the keys to watch. Without it, `notice` is
   *   called every `pollMs`.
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
        // Wait longer after a slow reload: a large catalog changes all the time, and one page must not keep its node
        // busy.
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
