/** Reads and writes single keys. Writes are conditional on the revision that was read, so no update is lost. */

import { fromBinary } from "../lib/bytes.js";
import { keyIn, keyToUrl } from "../lib/keys.js";
import { textOf } from "../routes.js";
import { read, send, urlOf } from "../server/api.js";

/**
 * @typedef {object} Entry
 * @property {Uint8Array} bytes
 * @property {number} revision The revision of the last write.
 * @property {number} version The number of writes since the key was created.
 * @property {string} session The session that owns the key, or an empty string.
 * @property {string} author
 * @property {string} time
 */

/**
 * @param {string} key
 * @param {number} [revision] The store revision to read at. The default is the current revision.
 * @returns {Promise<Entry>}
 */
export async function readEntry(key, revision) {
  const response = await send(urlOf("/key", { name: keyToUrl(key), revision }));
  const header = (name) => response.headers.get(name) ?? "";
  return {
    bytes: new Uint8Array(await response.arrayBuffer()),
    revision: Number(header("ETag").replaceAll('"', "")),
    version: Number(header("X-Coordinator-Version")),
    session: header("X-Coordinator-Session"),
    author: textOf(header("X-Coordinator-Author")),
    time: header("X-Coordinator-Time"),
  };
}

/**
 * @param {{revision: number} | null} entry The entry as it was read, or null if the key did not exist.
 * @returns {Record<string, string>}
 */
const condition = (entry) =>
  entry ? { "If-Match": `"${entry.revision}"` } : { "If-None-Match": "*" };

/**
 * Writes a value unless the key has changed since it was read, and returns the revision. The key keeps its session.
 * @param {string} key
 * @param {Uint8Array} bytes
 * @param {{revision: number} | null} entry The entry as it was read, or null if the key did not exist.
 * @param {{restores?: boolean}} [options] `restores` says that the value is an earlier version of the key.
 * @returns {Promise<number>}
 */
export async function writeEntry(key, bytes, entry, { restores = false } = {}) {
  const url = urlOf("/key", { name: keyToUrl(key), restores: restores || null });
  const response = await send(url, {
    method: "PUT",
    body: /** @type {BodyInit} */ (bytes),
    headers: condition(entry),
  });
  return (await response.json()).revision;
}

/**
 * @typedef {{fault?: string, line?: number, warnings: string[], groups?: any[], preview?: any, comparing?: boolean}} Review
 */

/** The endpoints that validate values. `whole` says whether an endpoint expects the key including its prefix. */
const CHECKS = [
  { prefix: "/config/", path: "/check/config", whole: true, documents: true },
  { prefix: "/flags/", path: "/check/flag", whole: false },
];

/**
 * Asks the node whether programs could use a value. Throws a Failure if the request fails.
 * @param {string} key
 * @param {Uint8Array} bytes
 * @param {{preview?: boolean, restores?: boolean}} [options] `preview` also asks which merged values a document would
 *   change. `restores` says that the value is an earlier version of the key.
 * @returns {Promise<Review>}
 */
export async function checkEntry(key, bytes, { preview = false, restores = false } = {}) {
  const check = CHECKS.find(({ prefix }) => key.startsWith(prefix));
  if (!check) return { warnings: [] };
  const url = urlOf(check.path, {
    key: keyToUrl(check.whole ? key : key.slice(check.prefix.length)),
    preview: (preview && check.documents) || null,
    restores: (restores && check.documents) || null,
  });
  const body = /** @type {BodyInit} */ (bytes);
  return (await send(url, { method: "POST", body, readOnly: true })).json();
}

/**
 * @typedef {{revision: number, time?: string, author?: string, created: boolean, deleted: boolean, size: number}} Version
 */

/**
 * Returns a page of a key's versions without their values, the newest first.
 *
 * @param {string} key
 * @param {number} limit
 * @param {string} [next] The token of the page before.
 * @returns {Promise<{versions: Version[], next?: string}>}
 */
export const readVersions = (key, limit, next) =>
  read("/history", { key: keyToUrl(key), limit, next, value_limit: 0 });

/**
 * Returns the value of the last version before a revision, or null if that version is no longer kept. Unlike
 * `readEntry`, this finds a version that has survived the compaction of its own revision.
 *
 * @param {string} key
 * @param {number} revision
 */
export async function readValueBefore(key, revision) {
  const { versions } = await read("/history", { key: keyToUrl(key), limit: 1, next: revision });
  return versions.length ? fromBinary(keyIn(versions[0], "value")) : null;
}
