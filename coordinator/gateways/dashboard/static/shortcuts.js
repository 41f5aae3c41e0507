/** Keyboard shortcuts, and the dialog that lists them. */

import { showDialog } from "./lib/dialog.js";
import { h } from "./lib/dom.js";
import { go, linkTo } from "./routes.js";
import { offeredViews } from "./views/all.js";

const OFF = "coordinator.shortcuts-off";
/** How long to wait for the second key of a two-key shortcut. */
const PAIR_MS = 1000;

/** @typedef {{keys: string, does: string, run: () => void}} Shortcut `keys` is one key, or two as in "g c". */

/** @returns {Shortcut[]} */
const everywhere = () => [
  ...offeredViews().map(({ name, title, keys }) => ({
    keys,
    does: `Go to ${title}`,
    run: () => go(linkTo(name)),
  })),
  { keys: "?", does: "List shortcuts", run: () => showShortcuts() },
];

/** @type {Shortcut[]} */
let ofView = [];
let first = "";
let forgetting = 0;

/** @param {Shortcut[]} shortcuts The shortcuts of the current view. */
export function setShortcuts(shortcuts) {
  ofView = shortcuts;
}

const isTyping = (target) =>
  target instanceof HTMLElement && target.closest("input, textarea, select, [contenteditable]");

export function listenForShortcuts() {
  document.addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || event.isComposing) return;
    if (isTyping(event.target) || document.querySelector("dialog[open]")) return;
    if (localStorage.getItem(OFF) && event.key !== "?") return;
    const keys = first ? `${first} ${event.key}` : event.key;
    first = "";
    const all = [...everywhere(), ...ofView];
    const found = all.find((each) => each.keys === keys);
    if (found) {
      event.preventDefault();
      found.run();
    } else if (all.some((each) => each.keys.startsWith(`${keys} `))) {
      first = keys;
      clearTimeout(forgetting);
      forgetting = setTimeout(() => (first = ""), PAIR_MS);
    }
  });
}

export function showShortcuts() {
  const list = (title, shortcuts) =>
    shortcuts.length > 0 &&
    h(
      "section",
      null,
      h("h3", null, title),
      h(
        "dl",
        { class: "shortcuts" },
        shortcuts.map((each) => [
          h(
            "dt",
            null,
            each.keys.split(" ").map((key) => h("kbd", null, key)),
          ),
          h("dd", null, each.does),
        ]),
      ),
    );
  const toggle = (event) => {
    if (event.target.checked) localStorage.removeItem(OFF);
    else localStorage.setItem(OFF, "yes");
  };
  return showDialog("Keyboard shortcuts", () => [
    h("div", { class: "columns" }, list("Everywhere", everywhere()), list("In this view", ofView)),
    h(
      "label",
      { class: "check" },
      h("input", { type: "checkbox", checked: !localStorage.getItem(OFF), onchange: toggle }),
      "Use shortcuts of one letter",
    ),
  ]);
}
