/** The page that replaces a view in which the user may read nothing. */

import { h, render } from "../lib/dom.js";
import { inLine } from "../lib/text.js";
import { account } from "../server/account.js";

export class RefusalView {
  /** @param {HTMLElement} main */
  constructor(main) {
    render(
      main,
      h(
        "div",
        { class: "empty" },
        h("h1", null, "No access"),
        h(
          "p",
          null,
          "The user ",
          h("b", null, inLine(account.value?.user ?? "")),
          " may read nothing in this view. A user with the role root can grant that.",
        ),
      ),
    );
  }

  show() {}

  close() {}
}
