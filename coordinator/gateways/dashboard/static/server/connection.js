/** Tracks whether the node that served this page responds and is up to date. If not, looks for reachable members. */

import { Observable } from "../lib/observable.js";
import { read, signs } from "./api.js";
import { hasFewConnections } from "./slots.js";

/** The interval and the timeout of the requests for the cluster's status. */
const CHECK_MS = 2000;
const CHECK_MS_MAX = 8000;
/** The connection is reported as lost only after this delay, so that a quick restart shows no banner. */
const LOST_AFTER_MS = 700;
const ANSWER_MS = 1500;
/** A connected member counts as down once it has not replied for this long. A busy member misses single replies. */
const SILENT_MS = 3000;
const QUEUED =
  "the node responds, but this page's requests wait. A browser has only six connections to a node, so close other pages of it.";

/**
 * @typedef {{name: string, address: string, role: string, connected: boolean}} Member
 * @typedef {object} Connection
 * @property {"connecting" | "live" | "stale" | "lost"} state A `stale` node responds, but is not up to date.
 * @property {Date | null} since When the data was last known to be up to date, or null if that was before the node
 *   started.
 * @property {string} node The name of the node.
 * @property {any} cluster The node's last response about the cluster, or null before the first response.
 * @property {string[]} down The names of the members that the node is not connected to, or that don't reply to it.
 * @property {boolean} refused Whether the node refused the last request about the cluster, so that `cluster` is old.
 * @property {string} interruption Why a view gets no changes although the node responds. It is normally empty.
 * @property {Member[]} reachable The other members that this browser can reach while the state is `stale` or `lost`.
 */

class ConnectionState extends Observable {
  constructor() {
    super(
      /** @type {Connection} */ ({
        state: "connecting",
        since: new Date(),
        node: "",
        cluster: null,
        down: [],
        refused: false,
        interruption: "",
        reachable: [],
      }),
    );
    /** Streams that keep failing, with the reason. */
    this.interrupted = /** @type {Map<unknown, string>} */ (new Map());
    /** The members that did not reply in the last check, with the time of the first check that they missed. */
    this.silentSince = /** @type {Map<string, number>} */ (new Map());
    this.lostTimer = 0;
    this.checking = /** @type {Promise<void> | null} */ (null);
  }

  /** Starts polling the node. Returns a promise that resolves after the first check. */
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
    } catch (error) {
      // A node that refuses the request still responds.
      const { status = 0 } = /** @type {import("./api.js").Failure} */ (error);
      if (timeout.aborted && (await respondsBesideQueue())) {
        if (this.value.state === "lost") this.set({ ...this.value, state: "connecting" });
        this.set({ ...this.value, interruption: QUEUED });
      } else if (status === 0 || status >= 500) {
        this.#reportLostSoon();
      } else {
        this.set({ ...this.value, refused: true, interruption: this.#interruption });
      }
    }
    if (this.value.state === "stale" || this.value.state === "lost") this.#search();
  }

  #take(cluster) {
    // The lost connection explains why the streams failed, so forget their errors.
    if (this.lostTimer || this.value.state === "lost") this.interrupted.clear();
    clearTimeout(this.lostTimer);
    this.lostTimer = 0;
    const { outage } = cluster;
    const ageS = outage ? outage.age_s : 0;
    const state = outage ? "stale" : "live";
    const same = state === this.value.state;
    const since = ageS === null ? null : new Date(Date.now() - ageS * 1000);
    this.set({
      ...this.value,
      state,
      // Keep the earlier time during an outage, because a recomputed time would flicker by a second.
      since: outage && same && isClose(since, this.value.since) ? this.value.since : since,
      node: cluster.node.name,
      cluster,
      down: this.#findDown(cluster.members),
      refused: false,
      interruption: this.#interruption,
      reachable: same ? this.value.reachable : [],
    });
  }

  /** Returns the names of the members that are down. The lag of a member is null if it did not reply to the node. */
  #findDown(members) {
    const now = performance.now();
    const since = (name) => this.silentSince.get(name) ?? now;
    const silent = members.filter(({ connected, lag }) => !connected || lag === null);
    this.silentSince = new Map(silent.map(({ name }) => [name, since(name)]));
    return silent
      .filter(({ name, connected }) => !connected || now - since(name) >= SILENT_MS)
      .map(({ name }) => name);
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
   * Records why a stream is interrupted. An empty `reason` means that the stream works again or was closed.
   * A reason is shown only after the node's next response, because the node itself may be gone.
   * @param {unknown} stream
   * @param {string} reason
   */
  interrupt(stream, reason) {
    if (reason) this.interrupted.set(stream, reason);
    else this.interrupted.delete(stream);
    const { interruption } = this.value;
    if (interruption && interruption !== QUEUED && !this.interrupted.size) {
      this.set({ ...this.value, interruption: "" });
    }
  }

  get #interruption() {
    const [first = ""] = this.interrupted.values();
    return first;
  }

  #reportLostSoon() {
    if (this.value.state === "lost" || this.lostTimer) return;
    this.lostTimer = setTimeout(() => {
      this.lostTimer = 0;
      this.set({ ...this.value, state: "lost", reachable: [] });
      this.#search();
    }, LOST_AFTER_MS);
  }

  /**
   * Finds out which other members this browser can reach. If the node responds but has no leader, only the members that
   * it is not connected to are tried.
   */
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

/**
 * Returns whether the node responds to a request that bypasses the browser's queue of HTTP/1 requests. The request
 * omits credentials, because browsers use separate connections for such requests.
 */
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
    // The page can't read a cross-origin response, but it can tell that a response arrived.
    await fetch(`${location.protocol}//${address}/livez`, {
      mode: "no-cors",
      // Without this option, the browser presents no client certificate.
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

/** Returns the text that stands in for data that has not arrived. */
export const loading = () =>
  connection.value.state === "lost" ? "This is not known until the node responds." : "Loading …";

/** Returns why nothing can be changed at the moment, or an empty string if changes are possible. */
export const hindrance = () =>
  ({
    stale: "Nothing can be changed while the node is outdated.",
    lost: "Nothing can be changed while the node doesn't respond.",
  })[connection.value.state] ?? "";
