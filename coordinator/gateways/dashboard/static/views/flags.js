/** Feature flags: who gets which value, a rollout to a share of the users, and a switch for each flag. */

import { changeButton, readOnly } from "../controls.js";
import { sentenceOf, showGroups } from "../flags/groups.js";
import { FlagList, pathOf, PREFIX } from "../flags/list.js";
import { confirmDefinition } from "../flags/preview.js";
import { RuleEditor, textOfRule } from "../flags/rule_editor.js";
import { isRounded } from "../flags/rules.js";
import { flagTable, statusBadge } from "../flags/table.js";
import { Trial } from "../flags/trial.js";
import { showValue } from "../keys/value.js";
import { toUtf8 } from "../lib/bytes.js";
import { ask, attempt, notify } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { icon } from "../lib/icons.js";
import { keyFromText, keyToUrl } from "../lib/keys.js";
import { ago, counted, duration, inLine, number } from "../lib/text.js";
import { go, linkTo } from "../routes.js";
import { mayWrite, mayWriteSome } from "../server/account.js";
import { change, read } from "../server/api.js";
import { SplitView } from "./split_view.js";

/** Shares that are offered as buttons. */
const SHARES = [0, 1, 5, 10, 25, 50, 100];
/** How many variants a question lists. */
const VARIANTS_NAMED = 10;

const isDisabled = (flag) => flag.state === "DISABLED";
const textOfValue = (value) => (typeof value === "string" ? value : JSON.stringify(value));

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
  }

  /** @param {import("../routes.js").Route} route */
  show(route) {
    if (route.name !== this.name) this.editor = null;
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
    // With a rule, the share of the rollout is not that of the users.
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
    const answer = await ask(
      "New flag",
      "It is off for everybody at first. Programs ask for it by its name.",
      "Create",
      { fields: [{ name: "name", label: "Name", placeholder: "new-checkout", code: true }] },
    );
    if (!answer?.name) return;
    const definition = { variants: { on: true, off: false }, defaultVariant: "off" };
    const created = await attempt(() =>
      change("PUT", pathOf(answer.name), definition, undefined, { "If-None-Match": "*" }),
    );
    if (created) go(this.linkTo(answer.name));
  }

  /** Changes some fields of the definition. `revision`: only if the flag is still as it was then. */
  async #change(name, fields, text, revision = 0) {
    try {
      await change(
        "PATCH",
        pathOf(name),
        fields,
        undefined,
        revision ? { "If-Match": `"${revision}"` } : {},
      );
    } catch (error) {
      if (/** @type {import("../server/api.js").Failure} */ (error).status !== 412) throw error;
      throw new Error("The flag has changed meanwhile, so nothing was saved. Look at it again.");
    }
    notify(text);
    await this.load();
  }

  #editRule() {
    const close = () => {
      this.editor = null;
      this.draw();
    };
    const save = async (rule) => {
      const { key: name, revision, rule: before = null } = this.item;
      const overwrites = JSON.stringify(before) !== JSON.stringify(this.editor?.base);
      const remark = overwrites
        ? "Somebody has changed the rule meanwhile. This replaces that change."
        : "";
      const groups = await confirmDefinition(
        this.item,
        { targeting: rule },
        "Change the rule?",
        remark,
      );
      if (!groups) return;
      await this.#change(
        name,
        { targeting: replacement(before, rule) },
        "The rule is changed.",
        revision,
      );
      close();
    };
    this.editor = new RuleEditor(
      { ...this.item.definition, targeting: this.item.rule },
      { draw: this.draw, save, close },
    );
    this.draw();
  }

  detail() {
    const { item: flag } = this;
    const key = keyToUrl(keyFromText(PREFIX + this.name));
    const writable = mayWrite(keyFromText(PREFIX + this.name));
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
            writable && !isRounded(flag.rule),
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

  /** Moves the switch of a flag, and says what its users get then. */
  #switch(name, position, query) {
    return attempt(async () => {
      const { gets } = await change("POST", `${pathOf(name)}/${position}`, undefined, query);
      notify(inLine(`Users of ${name} get: ${gets}.`));
      await this.load();
    });
  }

  async #switchOn({ key: name, targeted, rollout }) {
    const text =
      targeted || rollout
        ? "Within milliseconds, users get what its rule and its rollout say."
        : "It has no rule and no rollout, so it is on for everybody within milliseconds.";
    if (await ask(`Switch ${name} on?`, text, "Switch on")) await this.#switch(name, "on");
  }

  async #switchOff({ key: name, off_variant: variant, definition, rollout }) {
    const text = [
      "Within milliseconds, everybody gets ",
      variant ? h("b", null, inLine(variant)) : "the variant that you name",
      ". The rule and the percentage are kept.",
      rollout?.steps?.length > 0 && " The scheduled steps are removed.",
    ];
    const label = `Variant (${Object.keys(definition.variants).slice(0, VARIANTS_NAMED).join(", ")})`;
    const field = { name: "variant", label, value: definition.defaultVariant, code: true };
    const answer = await ask(`Switch ${name} off?`, text, "Switch off", {
      danger: true,
      fields: variant ? [] : [field],
    });
    if (answer) await this.#switch(name, "off", answer);
  }

  async #setState(name, state) {
    const disables = state === "DISABLED";
    const text = "Each program then uses the default in its own code, which need not be off.";
    if (disables && !(await ask(`Disable ${name}?`, text, "Disable", { danger: true }))) return;
    await attempt(() => this.#change(name, { state }, `${name} is ${state.toLowerCase()}.`));
  }

  /** Returns the buttons that switch the flag on or off, and that disable or enable it. */
  #switches(flag, writable) {
    const disabled = isDisabled(flag);
    return [
      flag.status === "off"
        ? changeButton(
            writable,
            { class: "primary", onclick: () => this.#switchOn(flag) },
            icon("power"),
            "Switch on",
          )
        : null,
      // A schedule would soon turn on a flag that is off for now.
      flag.status !== "off" || (flag.rollout?.steps?.length && !flag.switched_off)
        ? changeButton(
            writable,
            { class: "danger", onclick: () => this.#switchOff(flag) },
            icon("power"),
            "Switch off",
          )
        : null,
      changeButton(
        writable,
        { onclick: () => this.#setState(flag.key, disabled ? "ENABLED" : "DISABLED") },
        disabled ? "Enable" : "Disable",
      ),
    ];
  }

  /** Returns who gets which value, in the order in which it is decided. */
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
          showValue(toUtf8(textOfRule(flag.rule)), "text", true, () => {}),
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
              h("dd", { class: "code" }, inLine(textOfValue(variants[name]))),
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
              h("dd", null, inLine(String(text))),
            ]),
          ),
        ),
    ];
  }

  /** Returns what comes next in a rollout, what would end it, and what has ended it. */
  #plan({ steps = [], gates = [], stopped }) {
    return [
      stopped &&
        h(
          "p",
          { class: "fault", role: "alert" },
          /^(lowered|switched off)/.test(stopped)
            ? "The schedule is stopped, as the flag was "
            : "The nodes ended this rollout: ",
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

  #rollout(flag, writable) {
    const { definition, revision, key: name, targeted } = flag;
    const { rollout, variants, defaultVariant } = definition;
    const variant =
      rollout?.variant ?? Object.keys(variants).find((each) => each !== defaultVariant);
    if (!variant) return null;
    const percent = rollout?.percent ?? 0;
    const stops = (share) => rollout?.steps?.length > 0 && (share < percent || share === 0);
    const choose = (share) =>
      attempt(async () => {
        const wanted = { variant, percent: share };
        const title = `Set the rollout of ${variant} to ${share}\u00a0%?`;
        const remark = [
          stops(share) && "This stops the schedule: all its steps are removed.",
          targeted && "The rollout only reaches users to whom the rule gives no variant.",
        ]
          .filter(Boolean)
          .join(" ");
        const groups = await confirmDefinition(flag, { rollout: wanted }, title, remark);
        if (groups)
          await this.#change(
            name,
            { rollout: wanted },
            isDisabled(flag) || flag.switched_off ? "The rollout is changed." : sentenceOf(groups),
            revision,
          );
      });
    return h(
      "section",
      { key: "rollout", class: "plan" },
      h("h2", null, "Rollout"),
      h(
        "p",
        null,
        h("b", null, inLine(variant)),
        ` for ${percent} % of the users`,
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
                onclick: () => (share !== percent || stops(share)) && choose(share),
              },
              `${share} %`,
            ),
          ),
        ),
      rollout && this.#plan(rollout),
    );
  }
}

/** Returns the JSON Merge Patch that replaces one rule with another. It merges objects, but replaces lists. */
function replacement(before, rule) {
  const [[operator, given] = []] = Object.entries(rule ?? {});
  if (operator === undefined) return null;
  const removed = Object.fromEntries(Object.keys(before ?? {}).map((name) => [name, null]));
  return { ...removed, [operator]: Array.isArray(given) ? given : [given] };
}

/** Returns when a gate ends a rollout. */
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
