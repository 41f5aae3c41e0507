/** Feature flags: who gets which value, a rollout to a share of the users, and a switch for each flag. */

import { fillIn } from "../access/form.js";
import { changeButton, readOnly } from "../controls.js";
import { showGroups } from "../flags/groups.js";
import { FlagList, pathOf, PREFIX } from "../flags/list.js";
import {
  canSwitchOn,
  deleteFlag,
  disable,
  enable,
  isDisabled,
  setRollout,
  setRule,
  stopsSchedule,
  switchOff,
  switchOn,
} from "../flags/preview.js";
import { ruleDrafts, RuleEditor, textOfRule } from "../flags/rule_editor.js";
import { flagTable, statusBadge } from "../flags/table.js";
import { Trial } from "../flags/trial.js";
import { showValue } from "../keys/value.js";
import { toUtf8 } from "../lib/bytes.js";
import { attempt, percentIn } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { icon } from "../lib/icons.js";
import { stringify } from "../lib/json.js";
import { keyFromText, keyToUrl } from "../lib/keys.js";
import { masked, maskedText } from "../lib/secrets.js";
import { ago, counted, duration, inLine, number } from "../lib/text.js";
import { go, linkTo } from "../routes.js";
import { mayWrite, mayWriteSome } from "../server/account.js";
import { change, read } from "../server/api.js";
import { SplitView } from "./split_view.js";

/** The rollout percentages that are offered as buttons. */
const SHARES = [0, 1, 5, 10, 25, 50, 100];

const textOfValue = (value) => (typeof value === "string" ? value : stringify(value));

export class FlagsView extends SplitView {
  /** @param {HTMLElement} main */
  constructor(main) {
    super(main, { view: "flags", prefix: PREFIX, noun: "flags", title: "Flags" });
    this.list = new FlagList((flags) => {
      this.items = this.rows = flags;
      this.draw();
    });
    this.editor = /** @type {RuleEditor | null} */ (null);
    this.trial = new Trial(this.draw);
    /** The variant that the user has chosen to roll out, for a flag that does not imply one. */
    this.variant = "";
  }

  /** @param {import("../routes.js").Route} route */
  show(route) {
    if (route.name !== this.name) Object.assign(this, { editor: null, variant: "" });
    super.show(route);
  }

  update(changes) {
    this.list.note(changes);
    return super.update(changes);
  }

  readItems() {
    return this.list.read();
  }

  readRows() {
    return this.list.read();
  }

  table() {
    return flagTable(this.rows, this.tableListing);
  }

  readItem(name) {
    return read(pathOf(name));
  }

  describe(flag) {
    if (flag.fault) return { dot: "bad", note: "mistake", title: flag.fault };
    if (!flag.state) return {};
    if (flag.status === "off" || isDisabled(flag)) return { dot: "", note: flag.status };
    if (flag.status !== "mixed") return { dot: "good", note: flag.status === "on" && "on" };
    // Show no percentage if there is a rule, because the rollout then applies to only some of the users.
    return { dot: "good", note: flag.targeted ? "rule" : `${flag.rollout.percent} %` };
  }

  summary() {
    return this.item?.status ? statusBadge(this.item) : null;
  }

  creation() {
    return changeButton(
      mayWriteSome(PREFIX),
      { onclick: () => this.#create() },
      icon("add"),
      "New flag",
    );
  }

  async #create() {
    const created = await fillIn(
      "New flag",
      "Create",
      ({ text }) => [
        h("p", null, "It is off for everybody at first. Programs ask for it by its name."),
        text("Name", "name", { class: "code", placeholder: "new-checkout" }),
      ],
      ({ name }) => createFlag(name.trim()),
    );
    if (created) go(this.linkTo(created));
  }

  #editRule() {
    const edited = this.name;
    const close = () => {
      ruleDrafts.delete(edited);
      this.editor = null;
      this.draw();
    };
    const save = async (rule) => {
      if (!(await setRule(this.name, rule, this.editor?.base))) return;
      await this.load();
      close();
    };
    this.editor = RuleEditor.open(
      edited,
      { ...this.item.definition, targeting: this.item.rule },
      { draw: this.draw, save, close },
    );
    this.draw();
  }

  detail() {
    const { item: flag } = this;
    const key = keyToUrl(keyFromText(PREFIX + this.name));
    const writable = mayWrite(keyFromText(PREFIX + this.name));
    if (!this.editor && writable && flag.definition && ruleDrafts.get(this.name)?.isChanged) {
      this.#editRule();
    }
    return [
      flag.fault &&
        h(
          "p",
          { class: "fault", role: "alert" },
          "The newest definition can't be used, so programs keep the one before: ",
          inLine(flag.fault),
        ),
      h(
        "div",
        { class: "actions" },
        flag.definition && this.#switches(flag, writable),
        flag.definition &&
          !this.editor &&
          changeButton(
            writable,
            { onclick: () => this.#editRule() },
            icon("config"),
            flag.targeted ? "Edit the rule" : "Add a rule",
          ),
        h("a", { class: "button", href: linkTo("keys", { key }) }, icon("edit"), "Definition"),
        h(
          "a",
          { class: "button", href: linkTo("keys", { key, show: "history" }) },
          icon("history"),
          "History",
        ),
        changeButton(
          writable,
          { class: "danger", onclick: () => this.#delete() },
          icon("remove"),
          "Delete",
        ),
        !writable && readOnly(),
      ),
      h(
        "dl",
        { class: "facts" },
        [
          ["Type", flag.type],
          ["Changed", ago(flag.time)],
          ["By", flag.author && inLine(flag.author)],
          ["Revision", number(flag.revision)],
        ].map(
          ([label, value]) => value && h("div", null, h("dt", null, label), h("dd", null, value)),
        ),
      ),
      flag.definition && (this.editor?.view() ?? this.#answers(flag, writable)),
    ];
  }

  /** Opens one of the dialogs that change the flag, and shows the result. */
  async #change(dialog, ...values) {
    if (await dialog(this.name, ...values)) await this.load();
  }

  async #delete() {
    if (await deleteFlag(this.name)) go(linkTo("flags"));
  }

  /** Returns the buttons that switch the flag on or off, and that disable or enable it. */
  #switches(flag, writable) {
    const disabled = isDisabled(flag);
    return [
      flag.status === "off" && canSwitchOn(flag)
        ? changeButton(
            writable,
            { class: "primary", onclick: () => this.#change(switchOn) },
            icon("power"),
            "Switch on",
          )
        : null,
      // Also offer "Switch off" for a flag that is off now, if its schedule would turn it on.
      flag.status !== "off" || (flag.rollout?.steps?.length && !flag.switched_off)
        ? changeButton(
            writable,
            { class: "danger", onclick: () => this.#change(switchOff) },
            icon("power"),
            "Switch off",
          )
        : null,
      changeButton(
        writable,
        { onclick: () => this.#change(disabled ? enable : disable) },
        disabled ? "Enable" : "Disable",
      ),
    ];
  }

  /** Returns the sections that show which users get which value, in the order of evaluation. */
  #answers(flag, writable) {
    const { variants, metadata } = flag.definition;
    const alarm = isDisabled(flag)
      ? "Disabled: each program uses its own default, and what follows does not apply now."
      : flag.switched_off &&
        (flag.targeted || flag.rollout) &&
        "Switched off: the rule and the rollout apply again when it is switched on.";
    return [
      alarm && h("p", { class: "alarm" }, icon("warning"), alarm),
      h("section", null, h("h2", null, "Who gets what"), showGroups(flag.groups)),
      this.#rollout(flag, writable),
      this.trial.view(flag),
      flag.targeted &&
        h(
          "section",
          null,
          h("h2", null, "Rule"),
          showValue(toUtf8(maskedText(textOfRule(flag.rule))), "text", true, () => {}),
        ),
      flag.type !== "boolean" &&
        h(
          "section",
          null,
          h("h2", null, "Variants"),
          h(
            "dl",
            { class: "variants" },
            Object.keys(variants).map((name) => [
              h("dt", null, inLine(name)),
              h("dd", { class: "code" }, inLine(masked(name, textOfValue(variants[name])))),
            ]),
          ),
        ),
      metadata &&
        Object.keys(metadata).length > 0 &&
        h(
          "section",
          null,
          h("h2", null, "Notes"),
          h(
            "dl",
            { class: "variants" },
            Object.entries(metadata).map(([name, text]) => [
              h("dt", null, inLine(name)),
              h("dd", null, inLine(masked(name, String(text)))),
            ]),
          ),
        ),
    ];
  }

  /** Returns the scheduled steps of a rollout, its gates, and the reason if it was stopped. */
  #plan({ steps = [], gates = [], stopped, schedule }) {
    const byPerson = /^(lowered|switched off)/.test(stopped);
    const calm = byPerson && !schedule?.then;
    let cause = "The nodes ended this rollout: ";
    if (byPerson) cause = "The schedule is stopped, as the flag was ";
    if (calm) cause = "Deployments keep this percentage, as the flag was ";
    return [
      stopped &&
        h(
          "p",
          calm ? { class: "quiet" } : { class: "fault", role: "alert" },
          cause,
          inLine(stopped),
        ),
      steps.length > 0 &&
        h(
          "p",
          null,
          "Then ",
          steps.map((step, index) => [
            index > 0 && ", ",
            h("b", null, `${step.percent} %`),
            ` after ${duration(step.after_s)}`,
          ]),
        ),
      gates.length > 0 &&
        h(
          "ul",
          { class: "gates", "aria-label": "Gates" },
          gates.map((gate) => h("li", null, icon("gate"), inLine(`Ends if ${conditionOf(gate)}`))),
        ),
    ];
  }

  #variantChoice(names, variant) {
    const onchange = (event) => {
      this.variant = event.target.value;
      this.draw();
    };
    return h(
      "label",
      { class: "percent" },
      "Variant to roll out",
      h(
        "select",
        { value: variant, onchange },
        ["", ...names].map((name) => h("option", { value: name }, name || "Choose …")),
      ),
    );
  }

  #rollout(flag, writable) {
    const { rollout, targeted } = flag;
    const names = Object.keys(flag.definition.variants);
    if (!rollout && names.length < 2) return null;
    const variant = flag.rollout_variant ?? (names.includes(this.variant) ? this.variant : "");
    const percent = percentOf(flag, variant);
    const choose = (share) => this.#change(setRollout, share, variant);
    const chooseTyped = (event) => {
      event.preventDefault();
      attempt(() => choose(percentIn(event.target.elements.percent.value)));
    };
    return h(
      "section",
      { key: "rollout", class: "plan" },
      h("h2", null, "Rollout"),
      !flag.rollout_variant && writable && this.#variantChoice(names, variant),
      (variant || rollout) &&
        h(
          "p",
          null,
          h("b", null, inLine(variant || rollout.variant)),
          ` for ${percent ?? rollout.percent} % of the users`,
          targeted && " to whom the rule gives no variant",
        ),
      writable &&
        h(
          "div",
          { class: "choice", role: "group", "aria-label": "Share of the rollout" },
          SHARES.map((share) =>
            changeButton(
              true,
              {
                "aria-pressed": share === percent,
                onclick: () =>
                  (share !== percent || stopsSchedule(rollout, share)) && choose(share),
              },
              `${share} %`,
            ),
          ),
        ),
      writable &&
        h(
          "form",
          { key: flag.key, class: "percent", onsubmit: chooseTyped },
          h("input", {
            name: "percent",
            "aria-label": "Other percentage",
            placeholder: "Other, such as 0.5",
            inputmode: "decimal",
            autocomplete: "off",
            required: true,
          }),
          changeButton(true, { type: "submit" }, "Set percentage"),
        ),
      rollout && this.#plan(rollout),
    );
  }
}

/** Creates a flag that is off, and returns its name. Throws an error that says what to change about the name. */
async function createFlag(name) {
  const definition = { variants: { on: true, off: false }, defaultVariant: "off" };
  const mistake = (text) => new Error(`Name: ${text}`);
  try {
    // The name is checked in a parameter first, because a browser would resolve a path that ends with `..`.
    const query = { key: encodeURIComponent(name) };
    const { fault } = await change("POST", "/check/flag", definition, query, { readOnly: true });
    const [, cause] = /^the name (.*)/s.exec(fault ?? "") ?? [];
    if (cause) throw mistake(`${cause}. Use a name such as new-checkout or shop/banner.`);
    await change("PUT", pathOf(name), definition, undefined, { headers: { "If-None-Match": "*" } });
    return name;
  } catch (error) {
    const { status, message } = /** @type {import("../server/api.js").Failure} */ (error);
    if (status === 412) throw mistake(`the flag ${name} exists already. Choose another name.`);
    if (status === 403) throw mistake(`${message}. Choose another name, or ask for that right.`);
    throw error;
  }
}

/** Returns the percentage that gets a variant among the users whom the rule leaves, or null for no variant. */
function percentOf({ rollout, definition }, variant) {
  if (!variant) return null;
  const inside = rollout?.percent ?? 0;
  if (variant !== definition.defaultVariant) return variant === rollout?.variant ? inside : 0;
  return variant === rollout?.variant ? 100 : Number((100 - inside).toFixed(9));
}

/** Returns in words the condition under which a gate ends a rollout. */
function conditionOf(gate) {
  const limits = gate.service
    ? [
        gate.healthy_min != null &&
          `fewer than ${counted(gate.healthy_min, "instance")} of ${gate.service} are healthy`,
        gate.healthy_percent_min != null &&
          `less than ${gate.healthy_percent_min} % of ${gate.service} are healthy`,
      ]
    : [
        gate.min != null && `${gate.metric} is below ${gate.min}`,
        gate.max != null && `${gate.metric} is above ${gate.max}`,
      ];
  return limits.filter(Boolean).join(", or ");
}
