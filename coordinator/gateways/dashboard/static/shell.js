/** What surrounds every view: navigation, the state of the connection, theme, help and the user. */

import { notify } from "./lib/dialog.js";
import { h, render } from "./lib/dom.js";
import { icon } from "./lib/icons.js";
import { clock } from "./lib/text.js";
import { linkTo } from "./routes.js";
import { account, logOut } from "./server/account.js";
import { connection } from "./server/connection.js";
import { showShortcuts } from "./shortcuts.js";

const VIEWS = /** @type {const} */ ([
  ["cluster", "Cluster"],
  ["services", "Services"],
  ["config", "Config"],
  ["flags", "Flags"],
  ["channels", "Channels"],
  ["keys", "Keys"],
  ["events", "Events"],
]);
const THEMES = /** @type {const} */ (["auto", "light", "dark"]);

const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

export class Shell {
  constructor() {
    this.view = "";
    account.follow(() => this.draw());
    connection.follow(() => {
      this.draw();
      this.drawBanner();
    });
  }

  /** @param {string} view the current one */
  select(view) {
    this.view = view;
    const title = VIEWS.find(([name]) => name === view)?.[1];
    document.title = title ? `${title} – Coordinator` : "Coordinator";
    this.draw();
  }

  draw() {
    render(
      byId("top"),
      h(
        "button",
        { class: "skip", type: "button", onclick: () => byId("main").focus() },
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
        VIEWS.map(([name, title]) =>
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
    const { state, node } = connection.value;
    const text = { connecting: "Connecting", live: "Live", lost: "Reconnecting" }[state];
    return h(
      "span",
      { class: `connection ${state}`, title: node && `This page comes from the node ${node}.` },
      h("span", { class: "dot" }),
      node && h("b", null, node),
      h("span", { class: "state" }, text),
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
    const leave = () => logOut().catch((error) => notify(error.message, { failed: true }));
    return h(
      "span",
      { class: "user" },
      icon("user"),
      h("b", null, user),
      h("button", { type: "button", class: "link", onclick: leave }, "Log out"),
    );
  }

  drawBanner() {
    const { state, since, node, reachable } = connection.value;
    const elsewhere = ({ address }) => `${location.protocol}//${address}/${location.hash}`;
    render(
      byId("banner"),
      state === "lost" &&
        h(
          "p",
          null,
          h("b", null, `${node || "The node"} doesn't respond. `),
          `You see the state of ${clock(since)}. This page continues by itself when the node is back.`,
          reachable.length > 0 && [
            " Continue now on ",
            reachable.map((member, index) => [
              index > 0 && ", ",
              h("a", { href: elsewhere(member) }, member.name),
            ]),
            ".",
          ],
        ),
    );
  }
}
