/** The current user and that user's rights. The node enforces them; the page uses them only to decide what to offer. */

import { notify } from "../lib/dialog.js";
import { keyIn } from "../lib/keys.js";
import { Observable } from "../lib/observable.js";
import { change, read, send, urlOf } from "./api.js";
import { credentials, forgetLogin, noteUser } from "./credentials.js";

/**
 * @typedef {{start: string, end: string | null}} Range A range of keys. `end` is exclusive; null means no end.
 * @typedef {{user: string | null, hasPassword: boolean, enabled: boolean, root: boolean, mayRead: Range[],
 *   mayWrite: Range[]}} Account
 */

/** @type {Observable<Account | null>} The value is null until the node has identified the user. */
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
  // A certificate whose name is not a user, such as that of a proxy, logs nobody in.
  const user = me.users_enabled && me.user_exists === false ? null : me.user;
  if (user || !me.users_enabled) noteUser(user ?? "");
  credentials.page = me.page_token;
  const found = {
    user,
    hasPassword: me.users_enabled && me.has_password,
    enabled: me.users_enabled,
    root: !me.users_enabled || me.roles.includes("root"),
    mayRead: rangesOf(me.may_read),
    mayWrite: rangesOf(me.may_write),
  };
  if (JSON.stringify(found) !== JSON.stringify(account.value)) account.set(found);
}

let renewing = /** @type {Promise<void> | null} */ (null);

credentials.renew = async () => {
  // There is nothing to renew until the first `identify` has finished.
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
  await takeLogin({ user, token });
}

/** @param {{user: string, token: string}} login */
export async function takeLogin({ user, token }) {
  // Record the user before storing the token, so that no tab of another user can send the new token.
  noteUser(user);
  credentials.keep(token);
  await identify();
}

const LOGOUT_WAIT_MS = 3000;
/** Marks a logout that the cluster has not confirmed, so that the page can say so after its reload. */
const UNCONFIRMED = "coordinator.unconfirmed";

/** Ends the login in this browser and on all nodes. */
export function logOut() {
  sessionStorage.setItem(UNCONFIRMED, "yes");
  const request = send(urlOf("/logout"), {
    method: "POST",
    headers: { "Content-Type": "application/json" },
    body: JSON.stringify({ token: credentials.token }),
    keepalive: true,
    readOnly: true,
  }).then(
    () => sessionStorage.removeItem(UNCONFIRMED),
    () => {},
  );
  forgetLogin(Promise.race([request, new Promise((done) => setTimeout(done, LOGOUT_WAIT_MS))]));
}

/** Warns if the cluster has not confirmed the logout that reloaded this page. */
export function reportLogout() {
  if (!sessionStorage.getItem(UNCONFIRMED)) return;
  sessionStorage.removeItem(UNCONFIRMED);
  notify("The cluster has not confirmed the logout. A copy of your token may still work.", {
    failed: true,
  });
}

/**
 * Returns the exclusive end of the range of keys with a prefix, or null if the range has no end.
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

/** Returns whether the user may do everything. While authentication is off, that is true for everybody. */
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
 * Returns the readable key ranges below a prefix, for a user who may not read the whole prefix.
 * @param {string} prefix
 */
export const readableBelow = (prefix) =>
  (account.value?.mayRead ?? []).filter(({ start }) => start.startsWith(prefix));
