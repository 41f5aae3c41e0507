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

window.addEventListener("beforeunload", (event) => {
  const editors = kinds.flatMap((drafts) => [...drafts.values()]);
  if (editors.some((editor) => editor.isChanged)) event.preventDefault();
});
