/** The user of this page and its rights. The node enforces them; the page only shows them before somebody tries. */

import { keyIn } from "../lib/keys.js";
import { Observable } from "../lib/observable.js";
import { change, read } from "./api.js";
import { credentials, noteUser } from "./credentials.js";

/**
 * @typedef {{start: string, end: string | null}} Range all keys from start to before end
 * @typedef {{user: string | null, enabled: boolean, root: boolean, mayRead: Range[], mayWrite: Range[]}} Account
 */

/** @type {Observable<Account | null>} null: not known yet */
export const account = new Observable(/** @type {Account | null} */ (null));

const rangesOf = (documents) =>
  documents.map((each) => ({
    start: keyIn(each, "start"),
    end: "end" in each || "end_base64" in each ? keyIn(each, "end") : null,
  }));

/** Asks the node who the user is. */
export async function identify() {
  const { token } = credentials;
  const me = await read("/me");
  // Another tab may have logged in or out meanwhile.
  if (token !== credentials.token) return identify();
  if (me.user || !me.users_enabled) noteUser(me.user ?? "");
  credentials.page = me.page_token;
  const found = {
    user: me.user,
    enabled: me.users_enabled,
    root: !me.users_enabled || me.roles.includes("root"),
    mayRead: rangesOf(me.may_read),
    mayWrite: rangesOf(me.may_write),
  };
  if (JSON.stringify(found) !== JSON.stringify(account.value)) account.set(found);
}

let renewing = /** @type {Promise<void> | null} */ (null);

credentials.renew = async () => {
  // The page begins by asking; until then, there is nothing to renew.
  if (!account.value) return;
  renewing ??= identify()
    .catch(() => {})
    .finally(() => (renewing = null));
  await renewing;
};

/**
 * @param {string} user
 * @param {string} password
 */
export async function logIn(user, password) {
  credentials.keep("");
  const { token } = await change("POST", "/login", { user, password }, {}, { readOnly: true });
  // This comes first, so that no page of another user can send the new token.
  noteUser(user);
  credentials.keep(token);
  await identify();
}

/**
 * Returns the first key after all those with a prefix; null: there is none.
 *
 * @param {string} prefix
 */
export function endOf(prefix) {
  const last = prefix.replace(/\xff+$/, "");
  return last
    ? last.slice(0, -1) + String.fromCharCode(last.charCodeAt(last.length - 1) + 1)
    : null;
}

/**
 * @param {Range[]} ranges
 * @param {string} start
 * @param {string | null} end
 */
const cover = (ranges, start, end) =>
  ranges.some(
    (range) => range.start <= start && (range.end === null || (end !== null && end <= range.end)),
  );

/**
 * @param {Range[]} ranges
 * @param {string} prefix
 */
function overlap(ranges, prefix) {
  const end = endOf(prefix);
  return ranges.some(
    (range) => (end === null || range.start < end) && (range.end === null || prefix < range.end),
  );
}

/** Whether the user may do everything, as everybody may while authentication is off. */
export const isRoot = () => account.value?.root ?? false;

/** @param {string} key */
export const mayRead = (key) => cover(account.value?.mayRead ?? [], key, key + "\0");

/** @param {string} prefix */
export const mayReadSome = (prefix) => overlap(account.value?.mayRead ?? [], prefix);

/** @param {string} prefix */
export const mayWriteSome = (prefix) => overlap(account.value?.mayWrite ?? [], prefix);

/** @param {string} key */
export const mayWrite = (key) => cover(account.value?.mayWrite ?? [], key, key + "\0");

/** @param {string} prefix */
export const mayWriteAll = (prefix) => cover(account.value?.mayWrite ?? [], prefix, endOf(prefix));

/** @param {string} prefix */
export const mayReadAll = (prefix) => cover(account.value?.mayRead ?? [], prefix, endOf(prefix));

/**
 * Returns the ranges of keys below a prefix that the user may read, for those who may not read all of them.
 *
 * @param {string} prefix
 */
export const readableBelow = (prefix) =>
  (account.value?.mayRead ?? []).filter(({ start }) => start.startsWith(prefix));
