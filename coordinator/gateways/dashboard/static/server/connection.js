/** Whether the node that served this page responds and is part of a majority, and which other members respond if not. */

import { Observable } from "../lib/observable.js";
import { read, signs } from "./api.js";
import { hasFewConnections } from "./slots.js";

/** How often the node is asked about the cluster, and how long it may take. */
const CHECK_MS = 2000;
const CHECK_MS_MAX = 8000;
/** The connection is reported as lost only after this long, so that a quick restart goes unmentioned. */
const LOST_AFTER_MS = 700;
const ANSWER_MS = 1500;
const QUEUED =
  "the node responds, but this page's requests wait. A browser has only six connections to a node, so close other pages of it.";

/**
 * @typedef {{name: string, address: string, role: string, connected: boolean}} Member
 * @typedef {object} Connection
 * @property {"connecting" | "live" | "stale" | "lost"} state `stale`: the node responds, but is not current
 * @property {Date | null} since when what the page shows was last known to be current; null: before the node started
 * @property {string} node its name
 * @property {any} cluster what it last said about the cluster; null: nothing yet
 * @property {string} interruption why a view gets no changes although the node responds; empty: it does
 * @property {Member[]} reachable others that respond to this browser, while this node is of little use
 */

class ConnectionState extends Observable {
  constructor() {
    super(
      /** @type {Connection} */ ({
        state: "connecting",
        since: new Date(),
        node: "",
        cluster: null,
        interruption: "",
        reachable: [],
      }),
    );
    /** Streams that keep failing, with the reason. */
    this.interrupted = /** @type {Map<unknown, string>} */ (new Map());
    this.lostTimer = 0;
    this.checking = /** @type {Promise<void> | null} */ (null);
  }

  /** Keeps the state current from now on. Returns when it is known. */
  start() {
    const check = () => document.hidden || this.check();
    setInterval(check, CHECK_MS);
    document.addEventListener("visibilitychange", check);
    signs.stale = () => this.value.state === "stale" || this.check();
    return this.check();
  }

  /** Asks the node about the cluster. */
  check() {
    this.checking ??= this.#check().finally(() => (this.checking = null));
    return this.checking;
  }

  async #check() {
    const timeout = AbortSignal.timeout(CHECK_MS_MAX);
    try {
      this.#take(await read("/cluster", {}, timeout));
      this.interrupt(this, "");
    } catch (error) {
      // A node that refuses the request still responds.
      const { status = 0 } = /** @type {import("./api.js").Failure} */ (error);
      if (timeout.aborted && (await respondsBesideQueue())) {
        if (this.value.state === "lost") this.set({ ...this.value, state: "connecting" });
        this.interrupt(this, QUEUED);
      } else if (status === 0 || status >= 500) {
        this.#reportLostSoon();
      }
    }
    if (this.value.state === "stale" || this.value.state === "lost") this.#search();
  }

  #take(cluster) {
    clearTimeout(this.lostTimer);
    this.lostTimer = 0;
    const { outage } = cluster;
    const ageS = outage ? outage.age_s : 0;
    const state = outage ? "stale" : "live";
    const same = state === this.value.state;
    // That explains why they failed.
    if (this.value.state === "lost") this.interrupted.clear();
    const since = ageS === null ? null : new Date(Date.now() - ageS * 1000);
    this.set({
      ...this.value,
      state,
      // Computed again, the time would flicker by a second.
      since: outage && same && isClose(since, this.value.since) ? this.value.since : since,
      node: cluster.node.name,
      cluster,
      interruption: this.interrupted.size ? this.value.interruption : "",
      reachable: same ? this.value.reachable : [],
    });
  }

  /** Notes that a request got a response. */
  gain() {
    if (this.lostTimer || this.value.state === "lost") this.check();
  }

  /** Notes that a request got no response. */
  lose() {
    if (this.value.state !== "lost") this.check();
  }

  /**
   * Notes why the node does not serve a stream at the moment; empty: it does again, or it is not needed any more.
   *
   * @param {unknown} stream
   * @param {string} reason
   */
  interrupt(stream, reason) {
    if (reason) this.interrupted.set(stream, reason);
    else this.interrupted.delete(stream);
    const [interruption = ""] = this.interrupted.values();
    if (interruption !== this.value.interruption) this.set({ ...this.value, interruption });
  }

  #reportLostSoon() {
    if (this.value.state === "lost" || this.lostTimer) return;
    this.lostTimer = setTimeout(() => {
      this.lostTimer = 0;
      this.set({ ...this.value, state: "lost", reachable: [] });
      this.#search();
    }, LOST_AFTER_MS);
  }

  /** Finds out which other members this browser can reach; of a node without a leader, only those that it misses. */
  async #search() {
    const { state, node, cluster } = this.value;
    const all = state === "lost" || cluster?.leader;
    const others = (cluster?.members ?? []).filter(
      (each) => each.name !== node && each.address && (all || !each.connected),
    );
    const answers = await Promise.all(others.map(({ address }) => isReachable(address)));
    if (this.value.state !== state) return;
    this.set({ ...this.value, reachable: others.filter((_, index) => answers[index]) });
  }
}

const isClose = (one, other) => one && other && Math.abs(one - other) < CHECK_MS;

/** Browsers send requests without credentials over other connections, so these don't wait behind the rest. */
const respondsBesideQueue = async () =>
  hasFewConnections &&
  fetch("/livez", {
    credentials: "omit",
    cache: "no-store",
    signal: AbortSignal.timeout(ANSWER_MS),
  }).then(
    ({ ok }) => ok,
    () => false,
  );

/** @param {string} address */
async function isReachable(address) {
  try {
    // The response of another site is hidden from this page, but not that there is one.
    await fetch(`${location.protocol}//${address}/livez`, {
      mode: "no-cors",
      // Else the browser shows no client certificate.
      credentials: "include",
      cache: "no-store",
      signal: AbortSignal.timeout(ANSWER_MS),
    });
    return true;
  } catch {
    return false;
  }
}

export const connection = new ConnectionState();

/** Returns why nothing can be changed at the moment; empty: it can. */
export const hindrance = () =>
  ({
    stale: "Nothing can be changed while the node is outdated.",
    lost: "Nothing can be changed while the node doesn't respond.",
  })[connection.value.state] ?? "";
