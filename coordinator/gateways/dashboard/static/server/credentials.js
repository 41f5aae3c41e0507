/**
 * The login, which all tabs share through `localStorage`.
 *
 * A page serves only one user. It reloads after a logout or a change of user, so no module has to clear its own data.
 * An expired token causes no reload, so that a user who logs in again keeps unsaved changes.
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
/** The request that ends this page's login on the nodes. The reload waits for it. */
let leaving = /** @type {Promise<unknown>} */ (Promise.resolve());

export const credentials = {
  /** The user's bearer token. It is empty if nobody is logged in. */
  get token() {
    return localStorage.getItem(TOKEN) ?? "";
  },
  /** The CSRF token, which proves that a request comes from this page and not from another site. */
  page: "",
  /** Fetches the user's identity and the CSRF token again. account.js sets this function. */
  renew: async () => {},
  /** Settles when a change of the own password has ended, and the new token is kept. It is null at other times. */
  replacing: /** @type {Promise<unknown> | null} */ (null),

  /** @param {string} token */
  keep(token) {
    if (token) localStorage.setItem(TOKEN, token);
    else localStorage.removeItem(TOKEN);
  },
};

/**
 * Records who uses this browser now, which makes the tabs of any other user reload.
 * @param {string} user
 */
export function noteUser(user) {
  if (endIfUserLeft()) return;
  localStorage.setItem(USER, user);
  owner ??= user;
  endIfUserLeft();
}

/**
 * Removes the login from this browser at once.
 * @param {Promise<unknown>} request
 */
export function forgetLogin(request) {
  leaving = request;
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
  // Clear the page at once, because the reload may be slow.
  render(document.body, "The login has ended. Loading …");
  // Keep only the view in the URL, because the rest reveals what the user has opened or typed.
  history.replaceState(null, "", linkTo(currentRoute().view));
  // Going back or forward in the browser's history would cancel the reload, so start it again in that case.
  window.addEventListener("hashchange", reload);
  // The shortcuts of the former view must not open its dialogs.
  window.addEventListener("keydown", (event) => event.stopImmediatePropagation(), true);
  leaving.then(reload);
  return true;
}

/** Reloads the page once the node responds, because the browser would otherwise show its own error page. */
async function reload() {
  const options = { cache: /** @type {const} */ ("no-store"), signal: AbortSignal.timeout(5000) };
  const response = await fetch(location.pathname, options).catch(() => null);
  if (response && response.status < 500) return location.reload();
  render(
    document.body,
    "The login has ended in this browser, but the node doesn't respond. A copy of your token may still work. ",
    "This page continues when the node responds.",
  );
  setTimeout(reload, 1000);
}

const catchUp = () => endIfUserLeft() || credentials.renew();

window.addEventListener("storage", ({ key }) => {
  if (key === null || [TOKEN, USER, LOGOUT].includes(key)) catchUp();
});
// A page may miss storage events while it is frozen or in the back-forward cache, so check when it returns.
window.addEventListener("pageshow", ({ persisted }) => persisted && catchUp());
document.addEventListener("resume", catchUp);
document.addEventListener("visibilitychange", endIfUserLeft);
