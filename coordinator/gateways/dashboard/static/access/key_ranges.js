/** Describes in words the key, prefix or range of a permission or of an audit log entry. */

import { h } from "../lib/dom.js";
import { inLine } from "../lib/text.js";

const code = (text) => h("code", null, inLine(text));

/** @param {{kind: "key" | "prefix" | "range", key: string, end?: string}} keys */
export function keysOf({ kind, key, end }) {
  if (kind === "key") return ["the key ", code(key)];
  if (kind === "prefix") return key ? ["keys with the prefix ", code(key)] : "all keys";
  return ["keys from ", code(key), end ? [" to before ", code(end)] : " on"];
}
