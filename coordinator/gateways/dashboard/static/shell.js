/** The frame around every view, with the navigation, cluster state, theme switch, help and user name. */

import { changeOwnPassword } from "./access/passwords.js";
import { banner } from "./banner.js";
import { h, render } from "./lib/dom.js";
import { icon } from "./lib/icons.js";
import { counted, inLine } from "./lib/text.js";
import { linkTo } from "./routes.js";
import { account, reportLogout } from "./server/account.js";
import { connection } from "./server/connection.js";
import { credentials } from "./server/credentials.js";
import { showShortcuts } from "./shortcuts.js";
import { offeredViews, VIEWS } from "./views/all.js";
import { askAndLogOut } from "./views/login.js";

const STATES = {
  connecting: "Connecting",
  live: "Live",
  stale: "Outdated",
  lost: "Reconnecting",
  unknown: "Unknown",
};
const THEMES = /** @type {const} */ (["auto", "light", "dark"]);

const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));
const [header, bannerArea, main] = ["top", "banner", "main"].map(byId);
reportLogout();

/**
 * Returns what is wrong with the cluster of a node that is itself up to date, or null if nothing is. The text has no
 * names, so that it always fits into the header.
 * @param {import("./server/connection.js").Connection} connection
 */
function troubleOf({ cluster: { members, leader, alarms }, down, node }) {
  if (down.length) {
    const voters = members.filter(({ role }) => role !== "learner");
    const missing = voters.filter(({ name }) => down.includes(name)).length;
    return {
      colour: 2 * missing >= voters.length ? "bad" : "warning",
      text: `${counted(down.length, missing ? "node" : "learner")} down`,
      title: `${node} can't reach ${down.join(", ")}.`,
    };
  }
  if (!leader) return { colour: "warning", text: "No leader", title: `${node} knows no leader.` };
  if (!alarms.length) return null;
  const title = alarms.map(({ message }) => message).join("\n");
  return { colour: "bad", text: counted(alarms.length, "alarm"), title };
}

/** Moves the focus to the heading of the chosen item, or else to the beginning of the view. */
const skipToContent = () =>
  /** @type {HTMLElement} */ (main.querySelector("h1[tabindex]") ?? main).focus();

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
      h("button", { class: "skip", type: "button", onclick: skipToContent }, "Skip to content"),
      h(
        "a",
        { class: "brand", href: linkTo("cluster"), "aria-label": "Coordinator" },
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
      h(
        "div",
        { class: "tools" },
        h("div", { role: "status" }, this.#state()),
        this.#theme(),
        this.#help(),
        this.#user(),
      ),
    );
  }

  #state() {
    const { node, interruption, refused } = connection.value;
    let state = /** @type {keyof typeof STATES} */ (connection.value.state);
    if (state === "live" && refused) state = "unknown";
    const trouble = state === "live" && troubleOf(connection.value);
    if (trouble) {
      const { colour, text, title } = trouble;
      return h(
        "a",
        { class: `connection trouble ${colour}`, href: linkTo("cluster"), title },
        h("span", { class: `dot ${colour}` }),
        text,
      );
    }
    if (state === "live" && interruption) state = "lost";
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
      account.value?.hasPassword &&
        h("button", { type: "button", class: "link", onclick: changeOwnPassword }, "Password"),
      // A user with a client certificate can't log out, because a page can't stop the browser from presenting it.
      credentials.token
        ? h("button", { type: "button", class: "link", onclick: askAndLogOut }, "Log out")
        : h("span", { class: "quiet" }, "certificate"),
    );
  }
}
