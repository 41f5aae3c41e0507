/** Tells a view when keys have changed from which its data is made, so that it reads the data again. */

import { mayReadAll } from "./account.js";
import { urlOf } from "./api.js";
import { Stream } from "./stream.js";

/** Keys often change together, for example while a program starts. */
const SETTLE_MS = 250;
const POLL_MS = 5000;

export class Updates {
  /**
   * @param {() => void} notice called soon after changes
   * @param {{prefix?: string, pollMs?: number}} options `prefix`: that of the keys; none: calls regularly
   */
  constructor(notice, { prefix, pollMs = POLL_MS }) {
    this.notice = notice;
    this.pollMs = pollMs;
    this.stream = /** @type {Stream | null} */ (null);
    this.settling = 0;
    this.polling = 0;
    // There is no stream of only those keys that this user may see.
    if (prefix && mayReadAll(prefix)) this.#follow(prefix);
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
      this.settling ||= setTimeout(() => {
        this.settling = 0;
        this.notice();
      }, SETTLE_MS);
    };
    const url = urlOf("/watch", { prefix: encodeURIComponent(prefix), value_limit: 0 });
    this.stream = new Stream(url, settle, (failure) => {
      settle();
      if (failure.isGap) this.#follow(prefix);
      else this.#poll();
    });
  }

  #poll() {
    this.polling ||= setInterval(() => document.hidden || this.notice(), this.pollMs);
  }
}
