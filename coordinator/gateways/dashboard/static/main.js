/** Starts the page: finds out who the user is, and shows the view that the URL names. */

import { h, render } from "./lib/dom.js";
import { revealed } from "./lib/secrets.js";
import { currentRoute } from "./routes.js";
import { account, identify } from "./server/account.js";
import { connection } from "./server/connection.js";
import { credentials, endIfUserLeft } from "./server/credentials.js";
import { finishSignOn } from "./server/sign_on.js";
import { Shell } from "./shell.js";
import { listenForShortcuts, setShortcuts } from "./shortcuts.js";
import { offeredViews, VIEWS } from "./views/all.js";
import { LoginView } from "./views/login.js";
import { RefusalView } from "./views/refusal.js";

/** How often the page asks whether the user's rights have changed. */
const RIGHTS_MS = 15_000;
const RETRY_MS = 1000;

const main = /** @type {HTMLElement} */ (document.getElementById("main"));
const shell = new Shell();
/** @type {import("./views/all.js").View | null} */
let view = null;
let kind = /** @type {unknown} */ (null);

function show() {
  const { value: user } = account;
  if (!user) return;
  const route = currentRoute();
  const entry = VIEWS.find(({ name }) => name === route.view) ?? VIEWS[0];
  route.view = entry.name;
  const Offered = offeredViews().includes(entry) ? entry.View : RefusalView;
  const Wanted = user.enabled && !user.user ? LoginView : Offered;
  shell.select(route.view);
  if (kind !== Wanted) {
    if (Wanted === LoginView) document.querySelectorAll("dialog").forEach((each) => each.close());
    view?.close();
    render(main);
    main.className = route.view;
    // The cluster view scrolls as a whole, so `main` must be focusable for scrolling with the keyboard.
    main.tabIndex = Wanted === VIEWS[0].View ? 0 : -1;
    main.scrollTop = 0;
    kind = Wanted;
    view = new Wanted(main);
    setShortcuts(view?.shortcuts ?? []);
  }
  view?.show(route);
}

/** Recreates the view after the user or the user's rights have changed. */
function restart() {
  view?.close();
  view = kind = null;
  render(main);
  show();
}

async function start() {
  for (;;) {
    if (endIfUserLeft()) return;
    try {
      await identify();
      break;
    } catch (error) {
      const { message, status } = /** @type {import("./server/api.js").Failure} */ (error);
      // After a 401, the refused token has been discarded, so retry at once without showing an error.
      if (status !== 401) render(main, h("p", { class: "empty" }, message, " Trying again …"));
      await new Promise((resolve) => setTimeout(resolve, status === 401 ? 0 : RETRY_MS));
    }
  }
  await finishSignOn();
  // Show no view until it is known whether the node's data is up to date.
  await connection.start();
  let { state } = connection.value;
  connection.follow((now) => {
    if (now.state === state) return;
    if (now.state === "live" || state === "lost") view?.load?.();
    state = now.state;
    view?.draw?.();
  });
  revealed.follow(() => view?.draw?.());
  account.follow(restart);
  setInterval(() => document.hidden || credentials.renew(), RIGHTS_MS);
  window.addEventListener("hashchange", show);
  listenForShortcuts();
}

start();
