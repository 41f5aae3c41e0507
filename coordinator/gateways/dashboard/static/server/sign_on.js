/**
 * Single sign-on: sends the browser to the provider, and finishes when it returns to this page.
 *
 * What a node needs to finish stays in `localStorage` meanwhile, which binds the sign-on to this browser. The place to
 * return to stays there too, and is only ever a fragment of this page's address.
 */

import { notify } from "../lib/dialog.js";
import { hasDrafts } from "../lib/drafts.js";
import { account, takeLogin } from "./account.js";
import { change, read } from "./api.js";

const ATTEMPT = "coordinator.sign-on.";
const KEPT_MS = 3_600_000;

/** Removes the provider's response from the address and from the browser's history at once, and returns it. */
function takeResponse() {
  const query = location.search.slice(1);
  const state = new URLSearchParams(query).get("state");
  const begun = JSON.parse(localStorage.getItem(ATTEMPT + state) ?? "null");
  for (const key of Object.keys(localStorage).filter((each) => each.startsWith(ATTEMPT))) {
    const { until } = JSON.parse(localStorage.getItem(key) ?? "{}");
    if (key === ATTEMPT + state || until < Date.now()) localStorage.removeItem(key);
  }
  if (state === null) return null;
  history.replaceState(null, "", `${location.pathname}#${begun?.place ?? ""}`);
  return { query, begun };
}

const response = takeResponse();

/** Why the sign-on that has led to this page failed. */
export const signOn = { failure: "" };

/** @returns {Promise<boolean>} */
export const isSignOnOffered = async () => (await read("/sign-on")).offered;

/** Goes to the provider. Unsaved changes exist only in this page, so it then stays, and another tab goes. */
export async function beginSignOn() {
  // Browsers open a tab only directly after a click.
  const tab = hasDrafts() ? window.open() : window;
  if (!tab)
    throw new Error("Allow this page to open a tab, so that it keeps your unsaved changes.");
  const isExtra = tab !== window;
  try {
    const { url, state, attempt } = await post("/sign-on/browser", { origin: location.origin });
    const begun = { attempt, isExtra, place: location.hash.slice(1), until: Date.now() + KEPT_MS };
    localStorage.setItem(ATTEMPT + state, JSON.stringify(begun));
    if (isExtra) tab.opener = null;
    tab.location.href = url;
  } catch (error) {
    if (isExtra) tab.close();
    throw error;
  }
}

/** Logs in if the provider has sent the browser here. */
export async function finishSignOn() {
  if (!response) return;
  const { query, begun } = response;
  try {
    if (!begun) throw new Error("This browser has not begun this sign-on, or has already used it.");
    await takeLogin(await post("/sign-on/browser/finish", { attempt: begun.attempt, query }));
    if (begun.isExtra) window.close();
  } catch (error) {
    const { message } = /** @type {Error} */ (error);
    // Somebody who is still logged in does not see the login form.
    if (account.value?.user) notify(message, { failed: true });
    else signOn.failure = message;
  }
}

/**
 * @param {string} path
 * @param {unknown} document
 */
const post = (path, document) => change("POST", path, document, {}, { readOnly: true });
