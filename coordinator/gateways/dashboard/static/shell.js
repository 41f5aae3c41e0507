/** The frame around every view, with the navigation, connection state, theme switch, help and user name. */

import { banner } from "./banner.js";
import { h, render } from "./lib/dom.js";
import { icon } from "./lib/icons.js";
import { inLine } from "./lib/text.js";
import { linkTo } from "./routes.js";
import { account, logOut, reportLogout } from "./server/account.js";
import { connection } from "./server/connection.js";
import { credentials } from "./server/credentials.js";
import { showShortcuts } from "./shortcuts.js";
import { offeredViews, VIEWS } from "./views/all.js";

const STATES = { connecting: "Connecting", live: "Live", stale: "Outdated", lost: "Reconnecting" };
const THEMES = /** @type {const} */ (["auto", "light", "dark"]);

const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));
const [header, bannerArea, main] = ["top", "banner", "main"].map(byId);
reportLogout();

export class Shell {
  constructor() {
    this.view = "";
    window.addEventListener("resize", () => this.#revealTab());
    account.follow(() => this.draw());
    connection.follow((now) => {
      document.body.classList.toggle("outdated", now.state === "stale" || now.state === "lost");
      this.draw();
      render(bannerArea, banner(now));
    });
  }

  /** @param {string} view The name of the current view. */
  select(view) {
    this.view = view;
    const title = VIEWS.find(({ name }) => name === view)?.title;
    document.title = title ? `${title} – Coordinator` : "Coordinator";
    this.draw();
    this.#revealTab();
  }

  /** Scrolls the current tab into view, because not all tabs fit on a phone. */
  #revealTab() {
    const nav = /** @type {HTMLElement} */ (header.querySelector("nav"));
    const tab = /** @type {HTMLElement | null} */ (nav.querySelector("[aria-current]"));
    if (tab) nav.scrollLeft = tab.offsetLeft - (nav.clientWidth - tab.offsetWidth) / 2;
  }

  draw() {
    render(
      header,
      h(
        "button",
        { class: "skip", type: "button", onclick: () => main.focus() },
        "Skip to content",
      ),
      h(
        "a",
        { class: "brand", href: linkTo("cluster") },
        h("img", {
          src: new URL("mark.svg", import.meta.url).href,
          width: 22,
          height: 22,
          alt: "",
        }),
        h("span", null, "Coordinator"),
      ),
      h(
        "nav",
        { "aria-label": "Views" },
        offeredViews().map(({ name, title }) =>
          h(
            "a",
            { key: name, href: linkTo(name), "aria-current": name === this.view ? "page" : null },
            icon(name),
            h("span", null, title),
          ),
        ),
      ),
      h("div", { class: "tools" }, this.#state(), this.#theme(), this.#help(), this.#user()),
    );
  }

  #state() {
    const { node, interruption } = connection.value;
    const state =
      interruption && connection.value.state === "live" ? "lost" : connection.value.state;
    return h(
      "span",
      { class: `connection ${state}`, title: node && `This page comes from the node ${node}.` },
      h("span", { class: "dot" }),
      node && h("b", null, node),
      h("span", { class: "state" }, STATES[state]),
    );
  }

  #theme() {
    const theme = document.documentElement.dataset.theme ?? "auto";
    const next = THEMES[(THEMES.indexOf(/** @type {any} */ (theme)) + 1) % THEMES.length];
    const change = () => {
      if (next === "auto") {
        delete document.documentElement.dataset.theme;
        localStorage.removeItem("coordinator.theme");
      } else {
        document.documentElement.dataset.theme = next;
        localStorage.setItem("coordinator.theme", next);
      }
      this.draw();
    };
    const label = `Colours: ${theme === "auto" ? "as the system" : theme}`;
    return h(
      "button",
      { type: "button", class: "plain", title: label, "aria-label": label, onclick: change },
      icon(/** @type {"auto" | "light" | "dark"} */ (theme)),
    );
  }

  #help() {
    return h(
      "button",
      {
        type: "button",
        class: "plain",
        title: "Keyboard shortcuts (?)",
        "aria-label": "Keyboard shortcuts",
        onclick: showShortcuts,
      },
      icon("help"),
    );
  }

  #user() {
    const user = account.value?.user;
    if (!user) return null;
    return h(
      "span",
      { class: "user" },
      icon("user"),
      h("b", null, inLine(user)),
      // A user with a client certificate can't log out, because a page can't stop the browser from presenting it.
      credentials.token
        ? h("button", { type: "button", class: "link", onclick: logOut }, "Log out")
        : h("span", { class: "quiet" }, "certificate"),
    );
  }
}
