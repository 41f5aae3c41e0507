/**
 * Decides which streams may stay connected. Over HTTP/1, all pages of a browser share six connections to a node, so
 * six streams would block every other request.
 *
 * A slot is a lease in `localStorage`, because pages over plain HTTP have no Web Locks. If two pages take one at the
 * same time, the last write wins, and the other page notices that at its next check.
 */

const SLOTS = [1, 2, 3].map((number) => `coordinator.stream.${number}`);
const RENEW_MS = 1000;
/** After this time, the slot of a page that has crashed is free. */
const LEASE_MS = 5000;

const [navigation] = /** @type {PerformanceNavigationTiming[]} */ (
  performance.getEntriesByType("navigation")
);
export const hasFewConnections = !["h2", "h3"].includes(navigation?.nextHopProtocol);

const leases = () =>
  SLOTS.map((slot) => {
    const { owner, time = 0, urgent } = JSON.parse(localStorage.getItem(slot) ?? "{}");
    return { slot, owner, urgent, ageMs: Math.abs(Date.now() - time) };
  });

export class Slot {
  /** @param {boolean} urgent Whether the stream may take the slot of a stream that is not urgent. */
  constructor(urgent) {
    this.owner = Math.random();
    this.urgent = urgent;
  }

  /** Takes or renews a slot. Returns whether the stream may stay connected. */
  hold() {
    if (!hasFewConnections) return true;
    const { owner, urgent } = this;
    const all = leases();
    const found =
      all.find((each) => each.owner === owner) ??
      all.find((each) => each.ageMs > LEASE_MS) ??
      all.find((each) => urgent && !each.urgent);
    if (found && (found.owner !== owner || found.ageMs > RENEW_MS)) {
      localStorage.setItem(found.slot, JSON.stringify({ owner, urgent, time: Date.now() }));
    }
    return !!found;
  }

  release() {
    const own = leases().find((each) => each.owner === this.owner);
    if (own) localStorage.removeItem(own.slot);
  }
}
