/** The page that replaces a view for which the user lacks the rights. */

import { h, render } from "../lib/dom.js";
import { inLine } from "../lib/text.js";
import { account } from "../server/account.js";
import { VIEWS } from "./all.js";

export class RefusalView {
  /** @param {HTMLElement} main */
  constructor(main) {
    this.main = main;
  }

  /** @param {import("../routes.js").Route} route */
  show({ view }) {
    const needs = VIEWS.find(({ name }) => name === view)?.needs;
    render(
      this.main,
      h(
        "div",
        { class: "empty" },
        h("h1", null, "No access"),
        h(
          "p",
          null,
          "The user ",
          h("b", null, inLine(account.value?.user ?? "")),
          needs ? ` needs ${needs} to see this view.` : " may read nothing in this view.",
          " A user with the role root can grant that.",
        ),
      ),
    );
  }

  close() {}
}
