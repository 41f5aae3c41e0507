/** Editors with unsaved changes. They are kept while the user looks at other views, but are never stored. */

/** @type {Map<string, {isChanged: boolean}>[]} */
const kinds = [];

/**
 * Returns a map for the editors of one kind. While an editor has changes, the browser asks before closing the page.
 * @returns {Map<string, any>}
 */
export function newDrafts() {
  const drafts = new Map();
  kinds.push(drafts);
  return drafts;
}

export function discardDrafts() {
  for (const drafts of kinds) drafts.clear();
}

/** Returns whether any editor has unsaved changes. */
export const hasDrafts = () =>
  kinds.some((drafts) => [...drafts.values()].some((editor) => editor.isChanged));

window.addEventListener("beforeunload", (event) => {
  if (hasDrafts()) event.preventDefault();
});
