/**
 * A stream of events from the node that served this page (Server-Sent Events). It reconnects by itself and continues
 * after the last event. `EventSource` can't do this, as it can't send the token of a user.
 */

import { parse } from "../lib/json.js";
import { Failure, send } from "./api.js";
import { connection } from "./connection.js";
import { Slot } from "./slots.js";

/** The delay before reconnecting. It doubles with each failure, up to `PAUSE_MS_MAX`. */
const PAUSE_MS = 250;
const PAUSE_MS_MAX = 3000;
/** A stream that is silent for this long reconnects. A working node sends something every 15 seconds. */
const SILENCE_MS_MAX = 40_000;
/** How long a page in the background keeps its connection. */
const BACKGROUND_MS = 15_000;
/** A stream without a slot (see slots.js) stays connected for `TURN_MS`, and then pauses for about `TURN_PAUSE_MS`. */
const TURN_MS = 300;
const TURN_PAUSE_MS = 2000;
const NO_SLOT =
  "Too many pages of this browser listen at this node. Stop listening in one of them.";

/** Returns whether a retry is pointless, which holds for all 4xx statuses except timeouts and rate limits. */
const isFinal = (status) => status >= 400 && status < 500 && status !== 408 && status !== 429;

/** @typedef {{kind: string, data: any, id: string}} Event */

export class Stream {
  /**
   * @param {string} url The result of `urlOf`.
   * @param {(event: Event) => void} receive
   * @param {(failure: Failure) => void} refused called once if the node refuses the request; then the stream is closed
   * @param {object} [options]
   * @param {number} [options.silenceMs]
   * @param {"resume" | "restart" | "fail" | "stay"} [options.withoutSlot] The behaviour while no slot is free.
   *   `resume` connects at intervals and continues after the last event; `restart` does so from the present instead.
   *   `fail` gives up, for streams that would lose events in a pause. `stay` stays connected, for short streams.
   */
  constructor(url, receive, refused, { silenceMs = SILENCE_MS_MAX, withoutSlot = "resume" } = {}) {
    this.url = url;
    this.receive = receive;
    this.refused = refused;
    this.silenceMs = silenceMs;
    this.withoutSlot = withoutSlot;
    this.slot = new Slot(withoutSlot === "fail");
    this.lastId = "";
    /** Whether more events of the same revision follow. */
    this.partial = false;
    this.closed = false;
    this.attempt = new AbortController();
    this.wake = () => {};
    this.hiding = 0;
    this.noteVisibility = () => this.#noteVisibility();
    document.addEventListener("visibilitychange", this.noteVisibility);
    this.disconnect = () => {
      this.attempt.abort();
      this.slot.release();
    };
    window.addEventListener("pagehide", this.disconnect);
    // A page may be opened in the background.
    this.#noteVisibility();
    this.#run();
  }

  close() {
    this.closed = true;
    connection.interrupt(this, "");
    document.removeEventListener("visibilitychange", this.noteVisibility);
    window.removeEventListener("pagehide", this.disconnect);
    clearTimeout(this.hiding);
    this.disconnect();
    this.wake();
  }

  #noteVisibility() {
    clearTimeout(this.hiding);
    if (document.hidden) this.hiding = setTimeout(this.disconnect, BACKGROUND_MS);
    else this.wake();
  }

  async #run() {
    let pauseMs = PAUSE_MS;
    while (!this.closed) {
      this.attempt = new AbortController();
      let reason = "the stream of changes breaks off, perhaps at a proxy.";
      try {
        await this.#read(() => (pauseMs = PAUSE_MS));
      } catch (error) {
        if (this.closed) return;
        if (error instanceof Failure && isFinal(error.status)) {
          connection.gain();
          this.close();
          this.refused(error);
          return;
        }
        if (error instanceof Failure && error.status) reason = error.message;
      }
      if (this.closed) return;
      const yielded = this.attempt.signal.reason === NO_SLOT;
      if (yielded && this.withoutSlot === "fail") {
        this.close();
        this.refused(new Failure(0, { error: NO_SLOT }));
        return;
      }
      if (yielded && this.withoutSlot === "restart") this.lastId = "";
      if (document.hidden) {
        await new Promise((resolve) => (this.wake = () => resolve(undefined)));
        continue;
      }
      if (yielded) {
        await this.#pause(TURN_PAUSE_MS);
        continue;
      }
      connection.lose();
      // Report only repeated failures, because a single failure is normal when a node restarts.
      if (pauseMs > 2 * PAUSE_MS) connection.interrupt(this, reason);
      await this.#pause(pauseMs);
      pauseMs = Math.min(2 * pauseMs, PAUSE_MS_MAX);
    }
  }

  #pause(averageMs) {
    return new Promise((resolve) => {
      this.wake = () => resolve(undefined);
      setTimeout(resolve, averageMs * (0.5 + Math.random()));
    });
  }

  /** Reads events until the connection ends. */
  async #read(connected) {
    const { signal } = this.attempt;
    let silence = setTimeout(() => this.attempt.abort(), this.silenceMs);
    let turns = 0;
    try {
      /** @type {Record<string, string>} */
      const headers = this.lastId ? { "Last-Event-ID": this.lastId } : {};
      const response = await send(this.url, { headers, signal });
      connection.gain();
      const reader = /** @type {ReadableStream<Uint8Array>} */ (response.body).getReader();
      const decoder = new TextDecoder();
      let rest = "";
      const endTurn = () => {
        if (this.withoutSlot === "stay" || this.slot.hold()) return;
        // Disconnect only between revisions. Otherwise, a large revision would start over in each turn.
        if (!rest && !this.partial) this.attempt.abort(NO_SLOT);
      };
      for (;;) {
        const { done, value } = await reader.read();
        if (done || this.closed) return;
        connected();
        turns ||= setInterval(endTurn, TURN_MS);
        connection.interrupt(this, "");
        clearTimeout(silence);
        silence = setTimeout(() => this.attempt.abort(), this.silenceMs);
        const blocks = (rest + decoder.decode(value, { stream: true })).split("\n\n");
        rest = blocks.pop() ?? "";
        for (const block of blocks) this.#take(block);
      }
    } finally {
      clearInterval(turns);
      clearTimeout(silence);
    }
  }

  /** @param {string} block */
  #take(block) {
    const fields = { event: "message", data: "", id: "" };
    for (const line of block.split("\n")) {
      const colon = line.indexOf(": ");
      if (colon > 0) fields[line.slice(0, colon)] = line.slice(colon + 2);
    }
    if (fields.id) this.lastId = fields.id;
    if (!fields.data || this.closed) return;
    const data = parse(fields.data);
    // Reconnect: the next response's status shows whether the failure is permanent or needs a new login.
    if (fields.event === "failed") throw new Failure(0, data);
    this.partial = !!data.partial;
    this.receive({ kind: fields.event, data, id: fields.id });
  }
}
