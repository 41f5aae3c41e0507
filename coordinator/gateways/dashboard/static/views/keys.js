/** The tree of keys, the search, and the key or folder that was chosen. */

import { createKey, FolderPane } from "../keys/folder_pane.js";
import { KeyPane } from "../keys/key_pane.js";
import { Search } from "../keys/search.js";
import { Tree } from "../keys/tree.js";
import { h, oncePerFrame, render } from "../lib/dom.js";
import { icon } from "../lib/icons.js";
import { folderOf, keyFromUrl, keyIn, keyToUrl } from "../lib/keys.js";
import { secretsButton } from "../lib/secrets.js";
import { showKey } from "../lib/text.js";
import { VirtualList } from "../lib/virtual_list.js";
import { currentRoute, go, linkTo, textOf } from "../routes.js";
import { mayWriteSome } from "../server/account.js";
import { urlOf } from "../server/api.js";
import { hindrance, loading } from "../server/connection.js";
import { Stream } from "../server/stream.js";

/** How long the user may pause while typing before the search begins. */
const TYPING_MS = 120;
/** The next page of a folder is loaded when the end of its loaded rows is within this many rows of the visible area. */
const NEAR_ROWS = 300;

const PANES = { key: KeyPane, folder: FolderPane };

export class KeysView {
  /** @param {HTMLElement} main */
  constructor(main) {
    this.main = main;
    this.draw = oncePerFrame(() => this.closed || this.#draw());
    this.drawTree = oncePerFrame(() => this.#drawTree());
    this.tree = new Tree(this.drawTree);
    /** @type {ReturnType<Tree["rows"]>} */
    this.rows = [];
    /** The row that has the focus of the keyboard. */
    this.active = /** @type {import("../keys/tree.js").Item | null} */ (null);
    this.search = /** @type {Search | null} */ (null);
    this.typing = 0;
    this.pane = /** @type {KeyPane | FolderPane | null} */ (null);
    this.chosen = "?";
    /** Whether a phone shows the pane instead of the tree. */
    this.showsPane = false;
    /** Changes since the last frame. */
    this.changes = /** @type {{type: "put" | "delete", key: string}[]} */ ([]);
    this.applyChanges = oncePerFrame(() => this.#applyChanges());

    this.treeElement = document.createElement("div");
    this.treeElement.className = "tree";
    this.treeElement.tabIndex = 0;
    this.treeElement.setAttribute("role", "tree");
    this.treeElement.setAttribute("aria-label", "Keys");
    this.treeElement.addEventListener("keydown", (event) => this.#press(event));
    this.list = new VirtualList(
      this.treeElement,
      (index) => this.#row(index),
      (first, end) => this.#loadNear(first, end),
    );
    this.shortcuts = [
      { keys: "/", does: "Search keys and values", run: () => this.#input()?.focus() },
      {
        keys: "e",
        does: "Edit the key",
        run: () => this.pane instanceof KeyPane && this.pane.edit(),
      },
      { keys: "h", does: "Show or hide the history", run: () => this.#toggleHistory() },
      { keys: "n", does: "New key", run: () => this.#create() },
      { keys: "t", does: "Go to the tree", run: () => this.treeElement.focus() },
    ];
    this.closed = false;
    this.stream = this.#follow();
    this.#openTop();
  }

  #input() {
    return /** @type {HTMLInputElement | null} */ (this.main.querySelector("input[type=search]"));
  }

  /** Loads the top level and opens the folder `/`, which would otherwise often be the only row. */
  async #openTop() {
    await this.tree.load(this.tree.root);
    for (const item of this.tree.root.children.values()) {
      if (item.isFolder && item.name === "") this.tree.setOpen(item, true);
    }
  }

  /** Follows the changes of all keys that the user may read. */
  #follow() {
    return new Stream(
      urlOf("/watch", { value_limit: 0, readable: 1 }),
      ({ kind, data }) => {
        if (kind !== "change") return;
        for (const change of data.changes) {
          this.changes.push({ type: change.type, key: keyIn(change) });
        }
        this.applyChanges();
      },
      (failure) => failure.isGap && this.#begin(),
    );
  }

  /** Reads everything again. */
  #begin() {
    this.stream = this.#follow();
    this.tree = new Tree(this.drawTree);
    this.#openTop();
    this.pane?.close();
    this.chosen = "?";
    this.show(currentRoute());
  }

  /** Reads what could not be read while the node did not respond. */
  load() {
    this.#openTop();
    this.pane?.load();
  }

  #applyChanges() {
    const changes = this.changes;
    this.changes = [];
    this.tree.apply(changes);
    this.pane?.apply(changes);
  }

  /** @param {import("../routes.js").Route} route */
  show({ parameters }) {
    this.#find(textOf(parameters.search), keyFromUrl(parameters.in ?? ""));
    const kind = parameters.key ? "key" : parameters.folder ? "folder" : "";
    const wanted = keyFromUrl(parameters[kind] ?? "");
    const chosen = `${kind} ${wanted}`;
    this.showsPane = !!kind || parameters.show === "all";
    if (chosen !== this.chosen) {
      this.pane?.close();
      this.chosen = chosen;
      this.pane = kind ? new PANES[kind](wanted, this.draw) : new FolderPane("", this.draw);
      if (kind) this.#reveal(wanted, kind === "folder");
    }
    if (this.pane instanceof KeyPane) this.pane.showHistory(parameters.show === "history");
    this.draw();
  }

  close() {
    this.closed = true;
    this.stream.close();
    this.search?.close();
    this.pane?.close();
    this.list.close();
    clearTimeout(this.typing);
  }

  /** Shows the chosen key in the tree. */
  async #reveal(wanted, folder) {
    const { chosen } = this;
    const item = await this.tree.find(wanted, { folder });
    if (!item || chosen !== this.chosen) return;
    this.active = item;
    if (folder) this.tree.setOpen(item, true);
    this.#drawTree();
    const index = this.rows.findIndex((row) => row.item === item && !row.more);
    if (index >= 0) this.list.reveal(index);
  }

  /** Begins a search, or ends it if there is no text. */
  #find(text, prefix) {
    if (text === (this.search?.text ?? "") && prefix === (this.search?.prefix ?? "")) return;
    this.search?.close();
    this.search = text ? new Search(text, prefix, this.draw) : null;
  }

  #type(text) {
    clearTimeout(this.typing);
    this.typing = setTimeout(() => this.#searchFor(text, this.search?.prefix ?? ""), TYPING_MS);
  }

  #searchFor(text, prefix) {
    const { parameters } = currentRoute();
    const link = linkTo("keys", {
      ...parameters,
      search: encodeURIComponent(text),
      in: text && keyToUrl(prefix),
    });
    go(link, { replace: true });
  }

  #toggleHistory() {
    if (!(this.pane instanceof KeyPane)) return;
    const { parameters } = currentRoute();
    go(linkTo("keys", { ...parameters, show: parameters.show ? null : "history" }));
  }

  #create() {
    const { pane } = this;
    if (!mayWriteSome("") || hindrance()) return;
    createKey(pane instanceof FolderPane ? pane.prefix : pane ? folderOf(pane.key) : "");
  }

  #draw() {
    const { search, pane } = this;
    this.treeElement.hidden = !!search;
    const hits = search?.view(pane instanceof KeyPane ? pane.key : "");
    render(
      this.main,
      h(
        "div",
        { class: `split ${this.showsPane ? "chosen" : ""}` },
        h(
          "aside",
          { "aria-label": "All keys" },
          h(
            "div",
            { class: "search" },
            icon("search"),
            h("input", {
              type: "search",
              placeholder: "Search keys and values",
              "aria-label": "Search keys and values",
              autocapitalize: "none",
              spellcheck: "false",
              value: search?.text ?? "",
              oninput: (event) => this.#type(event.target.value),
            }),
          ),
          search && [this.#scope(search), secretsButton(hits), hits],
          !search &&
            h(
              "a",
              { key: "all", class: "all-keys", href: linkTo("keys", { show: "all" }) },
              this.tree.limited ? "All keys that you may read" : "All keys",
            ),
          // The tree stays in the DOM during a search, so that it keeps its scroll position.
          this.treeElement,
        ),
        h("section", { class: "detail" }, pane?.view()),
      ),
    );
    if (!search) this.#drawTree();
  }

  /** Lets the user limit the search to the chosen folder. */
  #scope(search) {
    const { pane } = this;
    const folder = pane instanceof FolderPane ? pane.prefix : pane ? folderOf(pane.key) : "";
    const choices = [...new Set(["", search.prefix, folder])];
    if (choices.length < 2) return null;
    return h(
      "div",
      { class: "choice scope", role: "group", "aria-label": "Search in" },
      choices.map((prefix) =>
        h(
          "button",
          {
            key: prefix,
            type: "button",
            "aria-pressed": prefix === search.prefix,
            onclick: () => this.#searchFor(search.text, prefix),
          },
          prefix ? showKey(prefix) : "All keys",
        ),
      ),
    );
  }

  // --- the tree ---

  #drawTree() {
    this.rows = this.tree.rows();
    this.list.setCount(this.rows.length);
    this.treeElement.classList.toggle("no-rows", !this.rows.length);
  }

  /** Reads the next page of folders whose end is near. */
  #loadNear(first, end) {
    for (let index = first; index < Math.min(this.rows.length, end + NEAR_ROWS); index++) {
      const row = this.rows[index];
      if (row?.more && !row.item.loading && !row.item.failure) this.tree.load(row.item);
    }
  }

  #row(index) {
    const { item, more, position } = this.rows[index];
    const level = item.level + (more ? 1 : 0);
    if (more) {
      return h(
        "div",
        { key: `more ${item.path}`, class: `row more level-${Math.min(level, 12)}` },
        item.failure || loading(),
      );
    }
    const link = linkTo(
      "keys",
      item.isKey ? { key: keyToUrl(item.path) } : { folder: keyToUrl(item.prefix) },
    );
    const folder = /** @type {import("../keys/tree.js").Item} */ (item.parent);
    const isChosen = this.chosen === (item.isKey ? `key ${item.path}` : `folder ${item.prefix}`);
    return h(
      "a",
      {
        key: `item ${item.path}`,
        id: `row-${index}`,
        class: `row level-${Math.min(level, 12)} ${item === this.active ? "active" : ""}`,
        href: link,
        tabindex: -1,
        role: "treeitem",
        "aria-level": level,
        "aria-posinset": position,
        "aria-setsize": folder.next === undefined ? folder.children.size : -1,
        "aria-selected": isChosen,
        "aria-expanded": item.isFolder ? item.open : null,
        onclick: (event) => this.#click(event, item),
      },
      h("span", { class: "fold" }, item.isFolder && icon("open")),
      h(
        "span",
        { class: item.isKey ? "name" : "name folder" },
        // A key that ends with a slash, as Consul stores for a folder, has nothing after its folder's name.
        item.isKey && !item.name ? h("i", { class: "quiet" }, "(folder key)") : showKey(item.name),
        item.isFolder && "/",
      ),
    );
  }

  #click(event, item) {
    this.active = item;
    const onFold = event.target.closest(".fold");
    if (item.isFolder) this.tree.setOpen(item, onFold ? !item.open : true);
    if (onFold && item.isFolder) event.preventDefault();
    this.drawTree();
  }

  /** @param {KeyboardEvent} event */
  #press(event) {
    const at = this.rows.findIndex((row) => row.item === this.active && !row.more);
    const item = this.rows[at]?.item;
    const page = Math.max(1, Math.floor(this.treeElement.clientHeight / this.list.rowHeight) - 1);
    const steps = {
      ArrowDown: 1,
      ArrowUp: -1,
      PageDown: page,
      PageUp: -page,
      Home: -Infinity,
      End: Infinity,
    };
    if (event.key in steps) {
      this.#activate(at + steps[event.key]);
    } else if (event.key === "ArrowRight" && item?.isFolder) {
      if (item.open) this.#activate(at + 1);
      else this.tree.setOpen(item, true);
    } else if (event.key === "ArrowLeft" && item) {
      if (item.open) this.tree.setOpen(item, false);
      else this.#activate(this.rows.findIndex((row) => row.item === item.parent && !row.more));
    } else if ((event.key === "Enter" || event.key === " ") && item) {
      document.getElementById(`row-${at}`)?.click();
    } else return;
    event.preventDefault();
  }

  #activate(index) {
    let wanted = Math.max(0, Math.min(index, this.rows.length - 1));
    if (this.rows[wanted]?.more) wanted -= 1;
    if (!this.rows[wanted]) return;
    this.active = this.rows[wanted].item;
    this.list.reveal(wanted);
    this.treeElement.setAttribute("aria-activedescendant", `row-${wanted}`);
  }
}
