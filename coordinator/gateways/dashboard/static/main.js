/** Starts the page: finds out who the user is, and shows the view that the address names. */

import { h, render } from "./lib/dom.js";
import { currentRoute } from "./routes.js";
import { account, identify } from "./server/account.js";
import { connection } from "./server/connection.js";
import { Shell } from "./shell.js";
import { listenForShortcuts, setShortcuts } from "./shortcuts.js";
import { ChannelsView } from "./views/channels.js";
import { ClusterView } from "./views/cluster.js";
import { ConfigView } from "./views/config.js";
import { EventsView } from "./views/events.js";
import { FlagsView } from "./views/flags.js";
import { KeysView } from "./views/keys.js";
import { LoginView } from "./views/login.js";
import { ServicesView } from "./views/services.js";

const VIEWS = {
  cluster: ClusterView,
  services: ServicesView,
  config: ConfigView,
  flags: FlagsView,
  channels: ChannelsView,
  keys: KeysView,
  events: EventsView,
};
const RETRY_MS = 1000;

const main = /** @type {HTMLElement} */ (document.getElementById("main"));
const shell = new Shell();
/** @type {{show: (route: import("./routes.js").Route) => void, close: () => void, shortcuts?: any[]} | null} */
let view = null;
let kind = /** @type {unknown} */ (null);

function show() {
  const { value: user } = account;
  if (!user) return;
  const route = currentRoute();
  if (!(route.view in VIEWS)) route.view = "cluster";
  const Wanted = user.enabled && !user.user ? LoginView : VIEWS[route.view];
  shell.select(route.view);
  if (kind !== Wanted) {
    view?.close();
    render(main);
    main.className = route.view;
    // The only view that scrolls as a whole, which needs the focus of the keyboard.
    main.tabIndex = Wanted === ClusterView ? 0 : -1;
    main.scrollTop = 0;
    kind = Wanted;
    view = new Wanted(main);
    setShortcuts(view?.shortcuts ?? []);
  }
  view?.show(route);
}

/** Begins again for another user. */
function restart() {
  view?.close();
  view = kind = null;
  render(main);
  show();
}

async function start() {
  for (;;) {
    try {
      await identify();
      break;
    } catch (error) {
      const { message, status } = /** @type {import("./server/api.js").Failure} */ (error);
      // The token was refused, so the next attempt does without.
      if (status !== 401) render(main, h("p", { class: "empty" }, message, " Trying again …"));
      await new Promise((resolve) => setTimeout(resolve, status === 401 ? 0 : RETRY_MS));
    }
  }
  const identity = () => `${account.value?.enabled} ${account.value?.user}`;
  let shown = identity();
  account.follow(() => {
    if (identity() === shown) return;
    shown = identity();
    restart();
  });
  connection.introduce().catch(() => {});
  window.addEventListener("hashchange", show);
  listenForShortcuts();
  show();
}

start();
