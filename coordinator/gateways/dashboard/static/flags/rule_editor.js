/** Edits the rule of a flag in a form and as JSON, side by side. A change on one side updates the other. */

import { changeButton } from "../controls.js";
import { h } from "../lib/dom.js";
import { newDrafts } from "../lib/drafts.js";
import { icon } from "../lib/icons.js";
import { faultIn as faultInJson, parse, stringify } from "../lib/json.js";
import { counted, inLine } from "../lib/text.js";
import { faultIn, hasInfinity, ONE_OF, rowsOf, ruleOf, TESTS } from "./rules.js";
import { cellsIn, textOfValues, valuesIn } from "./value_lists.js";

/** The open editors, by the names of their flags. */
export const ruleDrafts = /** @type {Map<string, RuleEditor>} */ (
  newDrafts((name) => `the rule of ${name}`)
);

const OFFERED = Object.keys(TESTS).filter((test) => !TESTS[test].rare);

const newCondition = () => ({ attribute: "", test: "is", value: "" });

/** Returns JSON with a line for each argument of the outermost operator. */
export function textOfRule(rule) {
  if (!rule) return "";
  const [[operator, given] = []] = Object.entries(rule);
  if (!Array.isArray(given)) return stringify(rule);
  const lines = given.map((each) => `  ${stringify(each)}`).join(",\n");
  return `{${stringify(operator)}: [\n${lines}\n]}`;
}

export class RuleEditor {
  /**
   * @param {any} definition
   * @param {{draw: () => void, save: (rule: any) => Promise<void>, close: () => void}} owner `save` may throw an error
   */
  constructor(definition, owner) {
    this.owner = owner;
    this.definition = definition;
    /** The rule that the user began with. */
    this.base = definition.targeting ?? null;
    this.text = textOfRule(this.base);
    /** The rows of the form, or null if the form can't represent the JSON text. */
    this.rows = rowsOf(this.base);
    this.fault = "";
    if (this.rows?.length === 0) this.#change(() => this.#addRow());
    this.firstText = this.text;
  }

  /** Returns the editor in which the user has left changes to the rule of this flag, or else a new one. */
  static open(name, definition, owner) {
    const draft = ruleDrafts.get(name);
    const editor = draft?.isChanged
      ? Object.assign(draft, { definition, owner })
      : new RuleEditor(definition, owner);
    ruleDrafts.set(name, editor);
    return editor;
  }

  get variants() {
    return Object.keys(this.definition.variants);
  }

  get isChanged() {
    return this.text !== this.firstText;
  }

  #addRow() {
    const variant =
      this.variants.find((name) => name !== this.definition.defaultVariant) ?? this.variants[0];
    this.rows?.push({ conditions: [newCondition()], variant });
  }

  /** Calls `change`, which modifies the rows, and then updates the JSON text. */
  #change(change) {
    change();
    this.text = textOfRule(ruleOf(this.rows ?? []));
    this.fault = "";
    this.owner.draw();
  }

  /** Sets the JSON text, and updates the rows from it. */
  #type(text) {
    this.text = text;
    this.rows = faultInJson(text.trim() || "null") ? null : rowsOf(parse(text.trim() || "null"));
    this.fault = "";
    this.owner.draw();
  }

  /** Inserts a pasted column as a list. The browser would join its lines into one value. */
  #insert(event, condition) {
    const cells = cellsIn(event.data ?? event.dataTransfer?.getData("text/plain") ?? "");
    if (cells.length < 2) return;
    event.preventDefault();
    if (condition.test !== "is" && TESTS[condition.test].takes !== "list") {
      this.fault = `"${condition.test}" takes one value, not ${cells.length}. For a list, choose "${ONE_OF}".`;
      this.owner.draw();
      return;
    }
    const field = event.target;
    const before = valuesIn(field.value.slice(0, field.selectionStart));
    const after = valuesIn(field.value.slice(field.selectionEnd));
    field.value = textOfValues([...before, ...cells, ...after]);
    this.#change(() => Object.assign(condition, { test: ONE_OF, value: field.value }));
  }

  async #submit(event) {
    event.preventDefault();
    try {
      const text = this.text.trim() || "null";
      if (faultInJson(text)) throw new Error(`As JSON: ${faultInJson(text)}`);
      const rule = parse(text);
      if (typeof rule !== "object" || Array.isArray(rule))
        throw new Error(
          'As JSON: a rule is an object, such as {"if": […]}. For no rule, leave it empty.',
        );
      if (hasInfinity(rule))
        throw new Error("A number in the rule is too large. Put it in quotes.");
      this.fault = faultIn(this.rows ?? []);
      if (!this.fault) await this.owner.save(rule);
    } catch (error) {
      this.fault = /** @type {Error} */ (error).message;
    }
    this.owner.draw();
  }

  view() {
    return h(
      "form",
      {
        key: "rule",
        class: "rule-editor",
        "aria-label": "Rule",
        onsubmit: (event) => this.#submit(event),
        created: (form) =>
          requestAnimationFrame(() => form.querySelector("input, textarea")?.focus()),
      },
      h(
        "div",
        { class: "sides" },
        h("div", { class: "rules" }, this.#form()),
        h(
          "label",
          null,
          "As JSON",
          h("textarea", {
            value: this.text,
            spellcheck: "false",
            autocapitalize: "none",
            oninput: (event) => this.#type(event.target.value),
          }),
        ),
      ),
      this.fault && h("p", { class: "fault", role: "alert" }, inLine(this.fault)),
      h(
        "footer",
        null,
        h("button", { type: "button", onclick: this.owner.close }, "Cancel"),
        changeButton(true, { type: "submit", class: "primary" }, "Review changes"),
      ),
    );
  }

  #form() {
    const { rows } = this;
    if (!rows) {
      const fault = faultInJson(this.text);
      return h(
        "p",
        { class: "quiet" },
        fault ? `No valid JSON: ${fault}` : "This rule has parts that only the JSON can show.",
      );
    }
    return [
      rows.map((row, index) => this.#row(row, index)),
      h(
        "p",
        { class: "quiet" },
        "The first rule that applies decides. The attribute ",
        h("code", null, "targetingKey"),
        ` is the user's id. A user who lacks an attribute meets "is not", and no other comparison.`,
      ),
      h(
        "button",
        { type: "button", onclick: () => this.#change(() => this.#addRow()) },
        icon("add"),
        "Add a rule",
      ),
    ];
  }

  /** @param {import("./rules.js").Row} row */
  #row(row, index) {
    const remove = (place) => {
      row.conditions.splice(place, 1);
      if (!row.conditions.length) this.rows?.splice(index, 1);
    };
    return h(
      "fieldset",
      { key: row },
      h("legend", null, `Rule ${index + 1}`),
      row.conditions.map((condition, place) =>
        h(
          "div",
          { key: condition, class: "condition" },
          this.#field(condition, "attribute", "Attribute", { placeholder: "email" }),
          this.#choice(condition, "test", "Comparison", [...new Set([...OFFERED, condition.test])]),
          TESTS[condition.test].takes !== "nothing" &&
            this.#field(condition, "value", "Value", {
              placeholder: condition.test === ONE_OF ? "a, b, c" : "",
              onbeforeinput: (event) => this.#insert(event, condition),
            }),
          h(
            "button",
            {
              type: "button",
              class: "plain",
              "aria-label": "Remove the condition",
              onclick: () => this.#change(() => remove(place)),
            },
            icon("close"),
          ),
          condition.test === ONE_OF &&
            h("small", { class: "quiet" }, counted(valuesIn(condition.value).length, "value")),
        ),
      ),
      h(
        "div",
        { class: "result" },
        h(
          "button",
          {
            type: "button",
            class: "link",
            onclick: () => this.#change(() => row.conditions.push(newCondition())),
          },
          "Add a condition",
        ),
        h("span", null, "Then give"),
        this.#choice(row, "variant", "Variant", [...new Set([...this.variants, row.variant])]),
      ),
    );
  }

  #field(object, name, label, properties) {
    return h("input", {
      class: "code",
      "aria-label": label,
      ...properties,
      value: object[name],
      spellcheck: "false",
      autocapitalize: "none",
      oninput: (event) => this.#change(() => (object[name] = event.target.value)),
    });
  }

  #choice(object, name, label, options) {
    return h(
      "select",
      {
        "aria-label": label,
        value: object[name],
        onchange: (event) => this.#change(() => (object[name] = event.target.value)),
      },
      options.map((option) => h("option", { value: option }, option)),
    );
  }
}
