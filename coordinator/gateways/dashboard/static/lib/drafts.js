/** Editors with unsaved changes. They are kept while the user looks at other views, but are never stored. */

import { showKey } from "./text.js";

/** A tab with unsaved changes keeps an empty entry with this prefix in `localStorage`, where the others see it. */
const MARK = "coordinator.unsaved.";
const OWN_MARK = MARK + Math.random();
const MARKING_MS = 1000;

/** @type {{drafts: Map<string, {isChanged: boolean}>, describe: (name: string) => any}[]} */
const kinds = [];

/**
 * Returns a map for the editors of one kind. While an editor has changes, the browser asks before closing the page.
 * @param {(name: string) => any} [describe] Returns what an editor changes, given its name in the map.
 * @returns {Map<string, any>}
 */
export function newDrafts(describe = showKey) {
  const drafts = new Map();
  kinds.push({ drafts, describe });
  return drafts;
}

const marks = () => Object.keys(localStorage).filter((name) => name.startsWith(MARK));

/** Forgets the drafts of this tab. It removes all marks, because a tab that has crashed leaves its own behind. */
export function discardDrafts() {
  for (const { drafts } of kinds) drafts.clear();
  for (const name of marks()) localStorage.removeItem(name);
}

/** Returns what has unsaved changes in this tab. */
export const listDrafts = () =>
  kinds.flatMap(({ drafts, describe }) =>
    [...drafts].filter(([, editor]) => editor.isChanged).map(([name]) => describe(name)),
  );

export const hasDrafts = () => listDrafts().length > 0;

export const hasDraftsElsewhere = () => marks().some((name) => name !== OWN_MARK);

function mark() {
  if (hasDrafts()) localStorage.setItem(OWN_MARK, "");
  else localStorage.removeItem(OWN_MARK);
}

// The user leaves this tab to log out in another. The timer notices a save that ends after that.
for (const type of ["change", "blur", "pageshow"]) window.addEventListener(type, mark);
setInterval(mark, MARKING_MS);
window.addEventListener("pagehide", () => localStorage.removeItem(OWN_MARK));

window.addEventListener("beforeunload", (event) => {
  if (hasDrafts()) event.preventDefault();
});
