/**
 * Names of keys. A key may be any bytes, so here it is a string with one character for each byte: such strings compare
 * in the order of the server, and can be cut at slashes.
 */

import { fromBinary, fromUtf8, toBinary, toUtf8 } from "./bytes.js";

/** @param {string} text */
export const keyFromText = (text) => toBinary(toUtf8(text));

/**
 * Returns the text of a key; null if it is not UTF-8.
 *
 * @param {string} key
 */
export const textOfKey = (key) => fromUtf8(fromBinary(key));

/**
 * Returns the key in the field `name` of a JSON document, or in the same field with the suffix `_base64`.
 * @param {Record<string, any>} document
 */
export function keyIn(document, name = "key") {
  const encoded = document[`${name}_base64`];
  return encoded === undefined ? keyFromText(document[name] ?? "") : atob(encoded);
}

/**
 * Returns the fields for a key in a JSON document.
 *
 * @param {string} key
 */
export function keyFields(key, name = "key") {
  const text = textOfKey(key);
  return text === null ? { [`${name}_base64`]: btoa(key) } : { [name]: text };
}

/**
 * Returns a key as a part of a URL. Slashes stay readable.
 *
 * @param {string} key
 */
export const keyToUrl = (key) =>
  key.replace(
    /[^A-Za-z0-9._~/-]/g,
    (byte) => "%" + byte.charCodeAt(0).toString(16).toUpperCase().padStart(2, "0"),
  );

/**
 * Decodes a key from a part of a URL. Characters that were typed without percent-encoding are accepted too.
 * @param {string} part
 */
export const keyFromUrl = (part) =>
  part.replace(/%([0-9a-f]{2})|[^%]+|%/gi, (text, digits) =>
    digits ? String.fromCharCode(parseInt(digits, 16)) : keyFromText(text),
  );

/**
 * Returns the folder of a key, which ends at the key's last slash. A trailing slash does not count.
 * @param {string} key
 */
export const folderOf = (key) => key.slice(0, key.lastIndexOf("/", key.length - 2) + 1);
