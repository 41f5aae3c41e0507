/** Whether the node that served this page responds, and which other members do if it does not. */

import { Observable } from "../lib/observable.js";
import { read } from "./api.js";

/** A restart that takes less is not worth a word. */
const PATIENCE_MS = 700;
const SEARCH_MS = 2000;
const ANSWER_MS = 1500;

/**
 * @typedef {{name: string, address: string}} Member
 * @typedef {{state: "connecting" | "live" | "lost", since: Date, node: string, reachable: Member[]}} Connection
 */

class ConnectionState extends Observable {
  constructor() {
    super(
      /** @type {Connection} */ ({
        state: "connecting",
        since: new Date(),
        node: "",
        reachable: [],
      }),
    );
    /** @type {Member[]} */
    this.others = [];
    this.patience = 0;
    this.searching = 0;
  }

  /** Learns the name of the node, and the addresses of the others. */
  async introduce() {
    const cluster = await read("/cluster");
    this.others = cluster.members.filter(
      (member) => member.name !== cluster.node.name && member.address,
    );
    this.set({ ...this.value, node: cluster.node.name });
  }

  /** Notes that the node responds. */
  gain() {
    clearTimeout(this.patience);
    clearInterval(this.searching);
    this.patience = this.searching = 0;
    if (this.value.state === "live") return;
    this.set({ ...this.value, state: "live", since: new Date(), reachable: [] });
    // Members may have come and gone.
    this.introduce().catch(() => {});
  }

  /** Notes that the node does not respond. */
  lose() {
    if (this.value.state === "lost" || this.patience) return;
    const since = new Date();
    this.patience = setTimeout(() => {
      this.set({ ...this.value, state: "lost", since });
      this.#search();
      this.searching = setInterval(() => this.#search(), SEARCH_MS);
    }, PATIENCE_MS);
  }

  /** Finds out which other members this browser can reach. */
  async #search() {
    const answers = await Promise.all(this.others.map(({ address }) => isReachable(address)));
    if (this.value.state !== "lost") return;
    this.set({ ...this.value, reachable: this.others.filter((_, index) => answers[index]) });
  }
}

/** @param {string} address */
async function isReachable(address) {
  try {
    // The response of another site is hidden from this page, but not that there is one.
    await fetch(`${location.protocol}//${address}/livez`, {
      mode: "no-cors",
      credentials: "omit",
      cache: "no-store",
      signal: AbortSignal.timeout(ANSWER_MS),
    });
    return true;
  } catch {
    return false;
  }
}

export const connection = new ConnectionState();
