/** Finds a name that the merge of two texts has twice, in JSON, YAML, TOML, INI, properties or a `.env` file. */

import { isJson, TOKEN } from "./json.js";

const SECTION = /^\s*\[(\[?)\s*([^\],]+?)\s*\]+\s*(?:[#;].*)?$/;
const DIVIDER = /^[#!]?---\s*$/;
/** Matches the indentation with the dashes of a YAML list, and the name after it if there is one. */
const NAMED =
  /^(\s*(?:-\s+)*)(?:(?:export\s+)?("[^"]*"|'[^']*'|[^\s#;!:="'][^\s:=]*)\s*(?:=|:(?!\/\/)))?/;
const PROPERTY = /^()\s*((?:\\.|[^\s#!:=\\])(?:\\.|[^\s:=\\])*)?/;

/** Yields each name of a JSON text, after the number of its object. */
function* namesInJson(text) {
  const open = [];
  let before = "";
  for (const { 0: token, index } of text.matchAll(TOKEN)) {
    if (token === "{") open.push(index);
    else if (token === "}") open.pop();
    else if (token === ":") yield [open.at(-1), JSON.parse(before)];
    before = token;
  }
}

/** Yields each name of a text with one name in a line, after the number of the line that begins its mapping. */
function* namesInLines(text, pattern) {
  let [part, section] = [-1, -1];
  let open = [];
  for (const [at, line] of text.split("\n").entries()) {
    const heading = SECTION.exec(line.trimEnd());
    if (heading || DIVIDER.test(line)) {
      if (!heading) part = at;
      else if (!heading[1]) yield [part, heading[2]];
      [section, open] = [at, []];
      continue;
    }
    const [, indent = "", name] = pattern.exec(line) ?? [];
    const dash = indent.lastIndexOf("-");
    if (!name && dash < 0) continue;
    const depth = dash < 0 ? indent.length : dash + 1;
    while (open.length && open.at(-1).depth >= depth) open.pop();
    if (dash >= 0) open.push({ depth, id: `item ${at}` });
    if (!name) continue;
    yield [open.at(-1)?.id ?? section, name.replace(/^(["'])(.*)\1$/, "$2")];
    open.push({ depth: indent.length, id: at });
  }
}

/** Returns how often each name repeats one of the same mapping. */
function repeatsIn(key, text) {
  const pattern = key.endsWith(".properties") ? PROPERTY : NAMED;
  const [seen, repeats] = [new Set(), new Map()];
  for (const [mapping, name] of isJson(text) ? namesInJson(text) : namesInLines(text, pattern)) {
    if (seen.has(`${mapping} ${name}`)) repeats.set(name, (repeats.get(name) ?? 0) + 1);
    seen.add(`${mapping} ${name}`);
  }
  return repeats;
}

/**
 * Returns a name that a merged text repeats more often than each of its sources does, or null.
 *
 * @param {string} key
 * @param {string} merged
 * @param {string[]} sources
 * @returns {string | null}
 */
export function repeatedName(key, merged, ...sources) {
  const known = sources.map((text) => repeatsIn(key, text));
  const isNew = ([name, count]) => known.every((repeats) => (repeats.get(name) ?? 0) < count);
  return [...repeatsIn(key, merged)].find(isNew)?.[0] ?? null;
}
