/** Feature flags: who gets which value, a rollout to a share of the users, and a switch that turns a flag off. */

import { showValue } from "../keys/value.js";
import { toUtf8 } from "../lib/bytes.js";
import { ask, attempt, notify } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { icon } from "../lib/icons.js";
import { keyFromText, keyToUrl } from "../lib/keys.js";
import { ago, counted, duration, inLine, number } from "../lib/text.js";
import { go, linkTo } from "../routes.js";
import { mayWrite, readableBelow } from "../server/account.js";
import { change, read } from "../server/api.js";
import { SplitView } from "./split_view.js";

const PREFIX = "/flags/";
/** Shares that are offered as buttons. */
const SHARES = [0, 1, 5, 10, 25, 50, 100];

/** Of a rule that is shown in one line. */
const RULE_LENGTH = 120;

const pathOf = (name) => `/flags/${encodeURIComponent(name)}`;
const isOff = (flag) => flag.state === "DISABLED";
const textOfValue = (value) => (typeof value === "string" ? value : JSON.stringify(value));

/** Returns a rule; a short one in one line. */
function showRule(rule) {
  const text = JSON.stringify(rule);
  return showValue(toUtf8(text), text.length > RULE_LENGTH ? "json" : "text", true, () => {});
}

export class FlagsView extends SplitView {
  /** @param {HTMLElement} main */
  constructor(main) {
    super(main, { view: "flags", prefix: PREFIX, noun: "flags", opensFirst: true });
  }

  async readItems() {
    try {
      return await this.#readAll();
    } catch (error) {
      if (/** @type {import("../server/api.js").Failure} */ (error).status !== 403) throw error;
      return this.#readNames();
    }
  }

  /** Returns the flags that this user may read, without their states. */
  async #readNames() {
    const pages = await Promise.all(
      readableBelow(PREFIX).map(({ start, end }) =>
        read("/range", {
          start: keyToUrl(start),
          end: end === null ? null : keyToUrl(end),
          keys_only: 1,
        }),
      ),
    );
    return pages.flatMap(({ entries }) =>
      entries.map(({ key }) => ({ name: key.slice(PREFIX.length) })),
    );
  }

  async #readAll() {
    const flags = [];
    let next;
    do {
      const page = await read("/flags", { next });
      flags.push(...page.flags.map((flag) => ({ ...flag, name: flag.key })));
      next = page.next;
    } while (next);
    return flags;
  }

  readItem(name) {
    return read(pathOf(name));
  }

  describe(flag) {
    if (flag.fault) return { dot: "bad", note: "mistake", title: flag.fault };
    if (!flag.state) return {};
    if (isOff(flag)) return { dot: "", note: "off" };
    return { dot: "good", note: flag.rollout && `${flag.rollout.percent} %` };
  }

  summary() {
    const { item: flag } = this;
    if (!flag?.state) return null;
    return isOff(flag)
      ? h("span", { class: "badge bad" }, "turned off")
      : h("span", { class: "badge good" }, "on");
  }

  creation() {
    return h("button", { type: "button", onclick: () => this.#create() }, icon("add"), "New flag");
  }

  hint() {
    return h(
      "p",
      { class: "empty" },
      this.items?.length
        ? "Choose a flag to see who gets which value."
        : "A flag changes what running programs do, at once and without a new release.",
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

  /** Changes some fields of the definition. */
  #change(fields, text) {
    return attempt(async () => {
      await change("PATCH", pathOf(this.name), fields);
      notify(text);
      await this.load();
    });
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
        flag.definition && this.#switch(flag, writable),
        h("a", { class: "button", href: linkTo("keys", { key }) }, icon("edit"), "Definition"),
        h(
          "a",
          { class: "button", href: linkTo("keys", { key, show: "history" }) },
          icon("history"),
          "History",
        ),
        !writable && h("span", { class: "badge" }, "read only"),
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
      flag.definition && this.#answers(flag, writable),
    ];
  }

  /** Returns the button that turns the flag off for everybody, or on again. */
  #switch(flag, writable) {
    const off = async () => {
      const answer = await ask(
        `Turn ${this.name} off?`,
        "Within milliseconds, all programs use their own defaults, whoever the user is.",
        "Turn off",
        { danger: true },
      );
      if (answer) await this.#change({ state: "DISABLED" }, `${this.name} is off.`);
    };
    const on = () => this.#change({ state: "ENABLED" }, `${this.name} is on again.`);
    return h(
      "button",
      {
        type: "button",
        class: isOff(flag) ? "primary" : "danger",
        disabled: !writable,
        onclick: isOff(flag) ? on : off,
      },
      icon("power"),
      isOff(flag) ? "Turn on" : "Turn off",
    );
  }

  /** Returns who gets which value, in the order in which it is decided. */
  #answers(flag, writable) {
    const { variants, defaultVariant, targeting, metadata } = flag.definition;
    const rule = targeting && Object.keys(targeting).length > 0;
    const value = (name) => [
      h("b", null, inLine(name)),
      name in variants && [" ", h("code", null, inLine(textOfValue(variants[name])))],
    ];
    return [
      isOff(flag) &&
        h("p", { class: "alarm" }, icon("warning"), "Turned off: what follows does not apply now."),
      h(
        "ol",
        { class: "answers" },
        rule &&
          h(
            "li",
            { key: "rule" },
            h("h2", null, "Users to whom the rule applies"),
            showRule(targeting),
          ),
        h(
          "li",
          { key: "rollout" },
          h("h2", null, rule ? "A share of the others" : "A share of the users"),
          this.#rollout(flag, writable, value),
        ),
        h(
          "li",
          { key: "default" },
          h("h2", null, "Everybody else"),
          h("p", null, defaultVariant ? value(defaultVariant) : "the default of each program"),
        ),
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
          "The nodes ended this rollout: ",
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

  #rollout(flag, writable, value) {
    const { rollout, variants, defaultVariant } = flag.definition;
    const others = Object.keys(variants).filter((name) => name !== defaultVariant);
    const variant = rollout?.variant ?? others[0];
    if (!variant) return h("p", { class: "quiet" }, "There is no other variant to roll out.");
    const percent = rollout?.percent ?? 0;
    const choose = async (share) => {
      const answer = await ask(
        `Give ${variant} to ${share} % of the users?`,
        share > percent
          ? "Those who have it keep it. It takes effect within milliseconds."
          : "Some users lose it again, within milliseconds.",
        "Change",
      );
      if (answer) {
        await this.#change({ rollout: { variant, percent: share } }, `${share} % get ${variant}.`);
      }
    };
    return [
      h("p", null, `${percent} % get `, value(variant)),
      h("progress", { max: 100, value: percent, "aria-label": `${percent} % of the users` }),
      h(
        "div",
        { class: "choice", role: "group", "aria-label": "Share of the users" },
        SHARES.map((share) =>
          h(
            "button",
            {
              type: "button",
              disabled: !writable,
              "aria-pressed": share === percent,
              onclick: () => share !== percent && choose(share),
            },
            `${share} %`,
          ),
        ),
      ),
      rollout && this.#plan(rollout),
    ];
  }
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
