/** The list of all flags that the user may read. After a change, only the changed flags are read again. */

import { textOfKey } from "../lib/keys.js";
import { read } from "../server/api.js";

export const PREFIX = "/flags/";
const PAGE = 1000;
/** The maximum number of changed flags to read one by one. Beyond that, reading all flags is faster. */
const SINGLE_MAX = 20;

export const pathOf = (name) => `/flags/${encodeURIComponent(name)}`;

export class FlagList {
  /** @param {(flags: any[]) => void} begun Gets the first page early, if the first load has several pages. */
  constructor(begun) {
    this.begun = begun;
    /** @type {any[]} */
    this.flags = [];
    /** The revision at which all flags were last read, or -1 if they must all be read next time. */
    this.revision = -1;
    /** @type {import("../server/updates.js").Changes[]} */
    this.changes = [];
    this.reading = /** @type {Promise<unknown>} */ (Promise.resolve());
  }

  /** @param {import("../server/updates.js").Changes} changes */
  note(changes) {
    this.changes.push(changes);
  }

  /** Returns the flags, after reading the changes that were passed to `note`. */
  async read() {
    const reading = this.reading.then(() => this.#read());
    this.reading = reading.catch(() => (this.revision = -1));
    await reading;
    return this.flags;
  }

  async #read() {
    const changes = this.changes.splice(0);
    const names = [...new Set(changes.flatMap(({ keys }) => [...keys]))].map((key) =>
      textOfKey(key.slice(PREFIX.length)),
    );
    const unknown = Math.max(0, ...changes.map((each) => each.unknown));
    // A flag whose name has only dots can't be read alone, because URLs treat `.` and `..` as relative paths.
    if (
      unknown > this.revision ||
      names.length > SINGLE_MAX ||
      names.some((name) => !name || /^\.+$/.test(name))
    ) {
      await this.#readAll();
    } else {
      for (const name of names) await this.#readOne(name);
    }
  }

  async #readAll() {
    const flags = [];
    let next;
    let revision;
    do {
      const page = await read("/flags", { limit: PAGE, next });
      flags.push(...page.flags.map((flag) => ({ ...flag, name: flag.key })));
      if (!next && page.next && !this.flags.length) this.begun([...flags]);
      revision ??= page.revision;
      next = page.next;
    } while (next);
    this.flags = flags;
    this.revision = revision;
  }

  async #readOne(name) {
    const flag = await read(pathOf(name)).catch((error) => {
      if (error.status !== 404) throw error;
    });
    this.flags = this.flags.filter((each) => each.name !== name);
    if (!flag) return;
    const place = this.flags.findIndex((each) => each.name > name);
    this.flags.splice(place < 0 ? this.flags.length : place, 0, { ...flag, name });
  }
}
