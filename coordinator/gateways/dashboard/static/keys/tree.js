/** The model of the key tree. Opened folders are loaded a page at a time, and are updated when keys change. */

import { keyIn, keyToUrl } from "../lib/keys.js";
import { account, mayReadAll } from "../server/account.js";
import { read } from "../server/api.js";

const PAGE = 500;
/** The maximum number of pages that `find` loads in each folder. */
const PAGES_TO_FIND = 40;

/** A part of a path: a key, a folder of keys, or both. */
export class Item {
  /**
   * @param {Item | null} parent
   * @param {string} name
   * @param {string} path The full key, or the prefix of a folder without its trailing slash.
   */
  constructor(parent, name, path) {
    this.parent = parent;
    this.name = name;
    this.path = path;
    /** @type {number} */
    this.level = parent ? parent.level + 1 : 0;
    this.isKey = false;
    this.isFolder = false;
    this.open = false;
    /** @type {Map<string, Item>} The loaded children by name, sorted by `place`. */
    this.children = new Map();
    /** The token of the next page of children. It is null before the first page, and undefined after the last. */
    this.next = /** @type {string | undefined | null} */ (null);
    /** The `place` of the last child that was loaded. */
    this.last = "";
    this.loading = /** @type {Promise<void> | null} */ (null);
    this.failure = "";
  }

  /** The prefix of all keys below this item. */
  get prefix() {
    return this.parent ? `${this.path}/` : this.path;
  }

  /** The sort key among siblings. For a mere folder it ends with a slash, to match the server's order. */
  get place() {
    return this.isKey ? this.name : `${this.name}/`;
  }
}

const byPlace = (a, b) => (a.place < b.place ? -1 : 1);

export class Tree {
  /** For each page that is being read, the changes since its request, which the reply may lack. */
  #recordings = new Set();

  /** @param {() => void} changed */
  constructor(changed) {
    this.changed = changed;
    this.root = new Item(null, "", "");
    this.root.open = true;
    /** Folders that may have become empty. */
    this.maybeEmpty = /** @type {Set<Item>} */ (new Set());
    this.checking = false;
    /** Whether the user may read only some keys. The readable keys and folders then form the top level. */
    this.limited = !mayReadAll("");
    if (this.limited) this.#limit();
  }

  #limit() {
    this.root.next = undefined;
    for (const { start, end } of account.value?.mayRead ?? []) {
      // The other keys of a range can't be listed as a folder; the pane for all keys leads to them.
      const path = start.replace(/\/$/, "");
      if (end === `${start}\0`) this.#childOf(this.root, start).isKey = true;
      else if (start && mayReadAll(`${path}/`)) this.#childOf(this.root, path).isFolder = true;
    }
  }

  /** Returns whether an item stands for a right of the user. It then stays, although it has no keys. */
  #isGranted(item) {
    return this.limited && item.parent === this.root;
  }

  /**
   * Reads the next page of a folder's children.
   *
   * @param {Item} folder
   */
  load(folder) {
    if (folder.next === undefined) return Promise.resolve();
    folder.loading ??= this.#load(folder).finally(() => {
      folder.loading = null;
      this.changed();
    });
    return folder.loading;
  }

  async #load(folder) {
    const meanwhile = [];
    this.#recordings.add(meanwhile);
    try {
      const page = await read("/children", {
        path: keyToUrl(folder.prefix),
        limit: PAGE,
        next: folder.next,
      });
      folder.failure = "";
      for (const document of page.children) {
        const child = this.#childOf(folder, keyIn(document, "name"));
        child.isKey = document.key;
        child.isFolder = document.children;
        folder.last = child.place;
      }
      folder.next = page.next;
    } catch (error) {
      folder.failure = /** @type {Error} */ (error).message;
    }
    this.#recordings.delete(meanwhile);
    if (meanwhile.length) this.apply(meanwhile.flat());
  }

  #childOf(folder, name) {
    let child = folder.children.get(name);
    if (!child) {
      child = new Item(folder, name, folder.prefix + name);
      folder.children.set(name, child);
    }
    return child;
  }

  /**
   * @param {Item} item
   * @param {boolean} open
   */
  setOpen(item, open) {
    item.open = open;
    if (open && item.next === null) this.load(item);
    this.changed();
  }

  /** Returns the visible rows. A row with `more` is a placeholder for the next page of a folder. */
  rows() {
    /** @type {{item: Item, more?: boolean, position?: number}[]} */
    const rows = [];
    const list = (folder) => {
      let position = 0;
      for (const item of folder.children.values()) {
        rows.push({ item, position: ++position });
        if (item.open) list(item);
      }
      if (folder.next !== undefined || folder.failure) rows.push({ item: folder, more: true });
    };
    list(this.root);
    return rows;
  }

  /**
   * Opens the folders above a key or folder. Returns its item, or null if it is not found in `PAGES_TO_FIND` pages.
   * @param {string} wanted A key, or the prefix of a folder.
   * @param {{folder?: boolean}} [options]
   */
  async find(wanted, { folder: isFolder = false } = {}) {
    let folder = this.root;
    for (;;) {
      let child = this.#towards(folder, wanted);
      for (let pages = 0; !child && folder.next !== undefined && pages < PAGES_TO_FIND; pages++) {
        await this.load(folder);
        if (folder.failure) return null;
        child = this.#towards(folder, wanted);
      }
      if (!child) return null;
      if (isFolder ? child.prefix === wanted : child.isKey && child.path === wanted) return child;
      if (!child.isFolder) return null;
      this.setOpen(child, true);
      folder = child;
    }
  }

  /** Returns the child of `folder` that is `key` or contains it, or undefined if no such child is loaded. */
  #towards(folder, key) {
    if (folder === this.root && this.limited) {
      const leads = (item) =>
        (item.isFolder && key.startsWith(item.prefix)) || (item.isKey && key === item.path);
      return [...folder.children.values()].find(leads);
    }
    const rest = key.slice(folder.prefix.length);
    const slash = rest.indexOf("/");
    return folder.children.get(slash < 0 ? rest : rest.slice(0, slash));
  }

  /**
   * Updates the tree after keys were written or deleted.
   * @param {{type: "put" | "delete", key: string}[]} changes
   */
  apply(changes) {
    for (const recording of this.#recordings) recording.push(changes);
    const touched = new Set();
    for (const { type, key } of changes) {
      if (type === "put") this.#put(key, touched);
      else this.#delete(key, touched);
    }
    for (const folder of touched) {
      folder.children = new Map(
        [...folder.children.values()].sort(byPlace).map((child) => [child.name, child]),
      );
    }
    this.changed();
    this.#check();
  }

  /** Returns the deepest folder that contains a key and has loaded children. */
  #closest(key) {
    let folder = this.root;
    for (;;) {
      const child = this.#towards(folder, key);
      const isAbove = child?.isFolder && key.startsWith(child.prefix);
      if (!child || !isAbove || child.next === null) return folder;
      folder = child;
    }
  }

  #put(key, touched) {
    const folder = this.#closest(key);
    if (folder.next === null || (folder === this.root && this.limited)) return;
    const rest = key.slice(folder.prefix.length);
    const slash = rest.indexOf("/");
    const name = slash < 0 ? rest : rest.slice(0, slash);
    const known = folder.children.get(name);
    // Skip a child that sorts after the loaded pages; a later page will include it.
    if (!known && folder.next !== undefined && `${name}/` > folder.last) return;
    const before = known?.place;
    const child = this.#childOf(folder, name);
    if (slash < 0) child.isKey = true;
    else child.isFolder = true;
    if (child.place !== before) touched.add(folder);
  }

  #delete(key, touched) {
    const folder = this.#closest(key);
    const child = this.#towards(folder, key);
    if (!child) return;
    if (this.#isGranted(child)) return;
    if (child.path === key) child.isKey = false;
    else this.maybeEmpty.add(child);
    if (child.isFolder) touched.add(folder);
    this.#prune(child);
  }

  /** Removes an item that is neither a key nor a folder any more, and then any parents that have become empty. */
  #prune(item) {
    const { parent } = item;
    if (!parent || item.isKey || item.isFolder) return;
    parent.children.delete(item.name);
    if (parent.children.size || parent.next !== undefined || parent === this.root) return;
    if (this.#isGranted(parent)) return;
    parent.isFolder = parent.open = false;
    parent.next = null;
    this.#prune(parent);
  }

  /** Asks the node whether the folders in `maybeEmpty` still have keys, and removes the empty folders. */
  async #check() {
    if (this.checking) return;
    this.checking = true;
    for (const folder of this.maybeEmpty) {
      this.maybeEmpty.delete(folder);
      try {
        const page = await read("/children", { path: keyToUrl(folder.prefix), limit: 1 });
        if (page.children.length) continue;
        folder.isFolder = folder.open = false;
        folder.children.clear();
        folder.next = null;
        this.#prune(folder);
        this.changed();
      } catch {
        // Keep the folder if the request fails. The next deletion in it repeats the check.
      }
    }
    this.checking = false;
  }
}
