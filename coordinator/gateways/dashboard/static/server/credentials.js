/**
 * The login, which all tabs share through `localStorage`.
 *
 * A page serves only one user. After a logout or a change of user, it loads itself anew, so no module has to clear its
 * own data. A token that merely expires does not end the page, so that the same user keeps unsaved changes.
 */

import { render } from "../lib/dom.js";
import { discardDrafts } from "../lib/drafts.js";
import { currentRoute, linkTo } from "../routes.js";

const TOKEN = "coordinator.token";
const USER = "coordinator.user";
/** Each logout stores a new value here, so that a frozen tab notices it even if the same user has logged in again. */
const LOGOUT = "coordinator.logout";

const lastLogout = localStorage.getItem(LOGOUT);
/** The user whose data this page holds. It is null before the first login, and empty without authentication. */
let owner = /** @type {string | null} */ (null);
let ended = false;

export const credentials = {
  /** Proof of who the user is. It is empty if nobody is logged in. */
  get token() {
    return localStorage.getItem(TOKEN) ?? "";
  },
  /** Proof that a change comes from this page, and not from that of another site. */
  page: "",
  /** Asks the node again who the user is, and for the proof that it expects. */
  renew: async () => {},

  /** @param {string} token */
  keep(token) {
    if (token) localStorage.setItem(TOKEN, token);
    else localStorage.removeItem(TOKEN);
  },
};

/**
 * Records who uses this browser now, which ends the pages of any other user.
 *
 * @param {string} user
 */
export function noteUser(user) {
  if (endIfUserLeft()) return;
  localStorage.setItem(USER, user);
  owner ??= user;
  endIfUserLeft();
}

export function logOut() {
  localStorage.setItem(LOGOUT, String(Math.random()));
  localStorage.removeItem(USER);
  credentials.keep("");
  endIfUserLeft();
}

/** Empties and reloads the page if its user has logged out or was replaced. Returns whether the page has ended. */
export function endIfUserLeft() {
  const replaced = owner !== null && owner !== localStorage.getItem(USER);
  if (ended || (!replaced && lastLogout === localStorage.getItem(LOGOUT))) return ended;
  ended = true;
  discardDrafts();
  // The node may be slow to send the new page.
  render(document.body, "The login has ended. Loading …");
  // The rest of the address names what the user has opened or typed.
  history.replaceState(null, "", linkTo(currentRoute().view));
  // A step in the browser's history would cancel the reload.
  window.addEventListener("hashchange", () => location.reload());
  location.reload();
  return true;
}

const catchUp = () => endIfUserLeft() || credentials.renew();

window.addEventListener("storage", ({ key }) => {
  if (key === null || [TOKEN, USER, LOGOUT].includes(key)) catchUp();
});
// A page may miss those events while it is frozen, or in the back-forward cache.
window.addEventListener("pageshow", ({ persisted }) => persisted && catchUp());
document.addEventListener("resume", catchUp);
document.addEventListener("visibilitychange", endIfUserLeft);
