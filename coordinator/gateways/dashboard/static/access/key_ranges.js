/** Keys in words, as permissions and entries of the audit log name them. */

import { h } from "../lib/dom.js";
import { inLine } from "../lib/text.js";

const code = (text) => h("code", null, inLine(text));

/** @param {{kind: "key" | "prefix" | "range", key: string, end?: string}} keys */
export function keysOf({ kind, key, end }) {
  if (kind === "key") return ["the key ", code(key)];
  if (kind === "prefix") return key ? ["keys with the prefix ", code(key)] : "all keys";
  return ["keys from ", code(key), end ? [" to before ", code(end)] : " on"];
}
