/** Evaluates a flag for one user, and says why the user gets that value. */

import { h } from "../lib/dom.js";
import { faultIn, stringify } from "../lib/json.js";
import { masked } from "../lib/secrets.js";
import { inLine } from "../lib/text.js";
import { send, urlOf } from "../server/api.js";
import { showCondition } from "./groups.js";
import { pathOf } from "./list.js";

/** Returns why a user gets a value. */
function reasonOf({ reason, when, variant, error }, { rollout, switched_off }, user) {
  if (reason === "ERROR") return ["The evaluation fails: ", inLine(error)];
  if (reason === "DISABLED") return "The flag is disabled.";
  if (switched_off) return "The flag is switched off.";
  if (reason === "TARGETING_MATCH") {
    return when === undefined
      ? "The rule chooses it."
      : ["The user meets the condition ", showCondition(when), "."];
  }
  const rule = reason === "STATIC" ? "" : "No rule applies. ";
  if (reason === "SPLIT") {
    const side = variant === rollout?.variant ? "within" : "outside";
    return `${rule}The user is ${side} the ${rollout?.percent} % of the rollout.`;
  }
  if (rollout?.percent === 100) return `${rule}The rollout has reached all users.`;
  if (rollout?.percent && !user)
    return `${rule}Without an id, a user takes no part in the rollout.`;
  return `${rule}This is the default.`;
}

export class Trial {
  /** @param {() => void} draw */
  constructor(draw) {
    this.draw = draw;
    this.user = "";
    this.attributes = "";
    /** The last result, with the name and revision of the flag that was evaluated. */
    this.result =
      /** @type {{name: string, revision: number, shown: import("../lib/dom.js").Child} | null} */ (
        null
      );
  }

  async #evaluate({ key: name, revision, rollout, switched_off }) {
    const { user } = this;
    const attributes = this.attributes.trim() || "{}";
    let shown;
    try {
      if (faultIn(attributes) || !attributes.startsWith("{")) {
        throw new Error('The attributes must be a JSON object, such as {"plan": "pro"}.');
      }
      // Send the attributes as they were typed, so that large numbers are not rounded.
      const body = `{"user": ${stringify(user || null)}, "attributes": ${attributes}}`;
      const found = await (
        await send(urlOf(`${pathOf(name)}/explain`), { method: "POST", body, readOnly: true })
      ).json();
      shown = [
        h(
          "p",
          null,
          found.variant === null
            ? h("b", null, "The default of each program")
            : [
                h("b", null, inLine(found.variant)),
                " ",
                h("code", null, () => inLine(masked(found.variant, stringify(found.value)))),
              ],
          " ",
          h("span", { class: "badge" }, found.reason),
        ),
        h("p", null, reasonOf(found, { rollout, switched_off }, user)),
      ];
    } catch (error) {
      shown = h("p", { class: "fault" }, inLine(/** @type {Error} */ (error).message));
    }
    this.result = { name, revision, shown };
    this.draw();
  }

  view(flag) {
    const { result } = this;
    const field = (name, label, placeholder) =>
      h(
        "label",
        null,
        label,
        h("input", {
          class: "code",
          placeholder,
          value: this[name],
          spellcheck: "false",
          autocapitalize: "none",
          oninput: (event) => {
            this[name] = event.target.value;
            this.result = null;
            this.draw();
          },
        }),
      );
    const submit = (event) => {
      event.preventDefault();
      this.#evaluate(flag);
    };
    return h(
      "section",
      { key: "trial", class: "trial" },
      h("h2", null, "Evaluate for a user"),
      h(
        "form",
        { onsubmit: submit },
        field("user", "User id", "user-42"),
        field("attributes", "Attributes", '{"email": "ann@example.com"}'),
        h("button", null, "Evaluate"),
      ),
      h(
        "div",
        { role: "status" },
        result?.name === flag.key && result?.revision === flag.revision && result?.shown,
      ),
    );
  }
}
