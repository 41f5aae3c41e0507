/** The configuration of applications: their documents, what programs get, and earlier versions of all of it. */

import { showChanges } from "../keys/comparison.js";
import { toUtf8 } from "../lib/bytes.js";
import { ask, attempt, notify, showDialog } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { icon } from "../lib/icons.js";
import { keyFromText, keyToUrl } from "../lib/keys.js";
import { ago, counted, inLine, number, when } from "../lib/text.js";
import { go, linkTo, textOf } from "../routes.js";
import { mayReadAll, mayWrite, mayWriteAll, readableBelow } from "../server/account.js";
import { change, read } from "../server/api.js";
import { SplitView } from "./split_view.js";

const PREFIX = "/config/";
const TABS = { documents: "Documents", values: "Values", history: "History" };
/** What a document belongs to if its key names nothing else. */
const DEFAULTS = { profile: "default", label: "main" };

const bytesOf = (text) => toUtf8(text ?? "");
const pathOf = (application) => `/config/${encodeURIComponent(application)}`;
const linkToKey = (key) => linkTo("keys", { key: keyToUrl(keyFromText(key)) });

export class ConfigView extends SplitView {
  /** @param {HTMLElement} main */
  constructor(main) {
    super(main, { view: "config", prefix: PREFIX, noun: "applications", opensFirst: true });
    /** The differences of opened changes, by revision. */
    this.opened = /** @type {Map<number, import("../lib/dom.js").Child>} */ (new Map());
    this.begun = false;
  }

  get tab() {
    return this.parameters.show in TABS ? this.parameters.show : "documents";
  }

  get profile() {
    return textOf(this.parameters.profile) || DEFAULTS.profile;
  }

  /** @param {import("../routes.js").Route} route */
  show(route) {
    if (route.name !== this.name) {
      this.opened.clear();
      this.begun = false;
    }
    super.show(route);
  }

  async readItems() {
    try {
      return (await read("/config")).applications;
    } catch (error) {
      if (/** @type {import("../server/api.js").Failure} */ (error).status !== 403) throw error;
      const names = readableBelow(PREFIX).map(({ start }) => start.split("/")[2]);
      return [...new Set(names)]
        .filter((name) => mayReadAll(`${PREFIX}${name}/`))
        .map((name) => ({ name: textOf(name) }));
    }
  }

  async readItem(name) {
    const path = pathOf(name);
    const [{ documents }, { faults }] = await Promise.all([
      read(path),
      // Not everybody who may read documents may read what programs report.
      read(`${path}/faults`).catch((error) => {
        if (error.status !== 403) throw error;
        return { faults: [] };
      }),
    ]);
    const item = {
      documents,
      faults,
      merged: null,
      refused: "",
      changes: /** @type {any[]} */ ([]),
    };
    if (this.tab === "history") {
      item.changes = (await read(`${path}/history`)).changes;
      if (!this.begun && item.changes.length) this.#toggle(item.changes[0].revision);
      this.begun = true;
    }
    if (this.tab === "values") {
      try {
        item.merged = await read(`${path}/merged`, { profile: encodeURIComponent(this.profile) });
      } catch (error) {
        // Such as a placeholder for a value that does not exist, which each program would refuse, too.
        const failure = /** @type {import("../server/api.js").Failure} */ (error);
        if (failure.status !== 400) throw error;
        item.refused = failure.message;
      }
    }
    return item;
  }

  describe(application) {
    const { documents } = application;
    return documents ? { note: number(documents), title: counted(documents, "document") } : {};
  }

  summary() {
    const documents = this.item?.documents;
    return documents && h("span", { class: "quiet" }, counted(documents.length, "document"));
  }

  hint() {
    if (this.items?.length) {
      return h("p", { class: "empty" }, "Choose an application to see its configuration.");
    }
    return h(
      "div",
      { class: "empty" },
      h("p", null, "Programs read their settings from documents, for example from this one:"),
      h("pre", null, "coordctl put /config/orders/default.yaml 'port: 8080'"),
    );
  }

  detail() {
    const { faults } = this.item;
    return [
      faults.map((fault) =>
        h(
          "p",
          { class: "fault", role: "alert", key: fault.instance },
          h("b", null, inLine(fault.instance)),
          " keeps its earlier settings, as the newest ones don't fit it: ",
          inLine(fault.error),
        ),
      ),
      h(
        "div",
        { class: "actions" },
        h(
          "div",
          { class: "choice", role: "group", "aria-label": "Show" },
          Object.entries(TABS).map(([tab, title]) =>
            h(
              "button",
              {
                type: "button",
                "aria-pressed": tab === this.tab,
                onclick: () => go(this.linkTo(this.name, { show: tab })),
              },
              title,
            ),
          ),
        ),
        this.tab === "documents" &&
          h(
            "button",
            {
              type: "button",
              disabled: !mayWriteAll(`${PREFIX}${this.name}/`),
              onclick: () => this.#create(),
            },
            icon("add"),
            "New document",
          ),
      ),
      {
        documents: () => this.#documents(),
        values: () => this.#values(),
        history: () => this.#history(),
      }[this.tab]?.(),
    ];
  }

  async #create() {
    const answer = await ask(
      "New document",
      "A profile gets what is different for it in a document with its name, such as prod.yaml.",
      "Continue",
      { fields: [{ name: "name", label: "Name", value: "default.yaml", code: true }] },
    );
    if (answer?.name) go(linkToKey(`${PREFIX}${this.name}/${answer.name}`));
  }

  // --- documents -----------------------------------------------------------------------------------

  #documents() {
    const { documents } = this.item;
    if (!documents.length) {
      return h("p", { class: "empty" }, "This application has no documents at the moment.");
    }
    const titles = ["Document", "State", "Profile", "Changed", "By", "Revision"];
    return [
      h(
        "div",
        { class: "scrolling" },
        h(
          "table",
          { class: "rows documents" },
          h(
            "thead",
            null,
            h(
              "tr",
              null,
              titles.map((title) =>
                h("th", { scope: "col", class: title === "Revision" ? "number" : null }, title),
              ),
            ),
          ),
          h(
            "tbody",
            null,
            documents.map((document) => this.#document(document)),
          ),
        ),
      ),
      documents.filter((document) => document.next).map((document) => this.#rollout(document)),
    ];
  }

  #document(document) {
    const { key, profile, label, schema, error } = document;
    const cell = (title, value, kind = "") =>
      h("td", { "data-title": title, class: value ? kind : "none" }, value);
    return h(
      "tr",
      { key },
      h(
        "th",
        { scope: "row" },
        h(
          "a",
          { class: "code", href: linkToKey(key) },
          inLine(key.slice(key.lastIndexOf("/") + 1)),
        ),
        label !== DEFAULTS.label && h("small", null, "label ", inLine(label)),
      ),
      h(
        "td",
        null,
        error
          ? [h("span", { class: "badge bad" }, "unreadable"), h("small", null, inLine(error))]
          : document.next
            ? h("span", { class: "badge warning" }, "rolling out")
            : h("span", { class: "badge good" }, "in use"),
        schema && [
          " ",
          h(
            "a",
            { class: "badge", href: linkToKey(schema), title: "What does not fit it is refused." },
            "schema",
          ),
        ],
      ),
      cell("Profile", inLine(profile)),
      cell("Changed", ago(document.time)),
      cell("By", document.author && inLine(document.author)),
      cell("Revision", number(document.revision), "number"),
    );
  }

  /** Returns the next version of a document, which some programs have already. */
  #rollout({ key, value, next }) {
    const writable = mayWrite(key);
    const labels = Object.entries(next.labels).map(([name, wanted]) => `${name}=${wanted}`);
    const button = (label, run, kind = "") =>
      h("button", { type: "button", class: kind, disabled: !writable, onclick: run }, label);
    const send = (wanted) =>
      attempt(async () => {
        await change("POST", `${pathOf(this.name)}/rollout`, { key, ...wanted });
        await this.load();
      });
    const widen = async () => {
      const answer = await ask(
        "Share of the instances",
        "A larger share only adds instances to those that have the new version already.",
        "Roll out",
        { fields: [{ name: "percent", label: "Percent", value: String(next.percent) }] },
      );
      if (answer) await send({ percent: Number(answer.percent) });
    };
    return h(
      "section",
      { class: "rollout", key: `next ${key}` },
      h(
        "h2",
        null,
        `${next.percent} % of the instances`,
        labels.length > 0 && [", and those with ", inLine(labels.join(", ")), ","],
        " have a new version of ",
        h("code", null, inLine(key.slice(key.lastIndexOf("/") + 1))),
      ),
      showChanges(bytesOf(value), bytesOf(next.value)),
      h(
        "div",
        { class: "actions" },
        button("Change the share", widen),
        button("Give it to all", () => send({ percent: 100 }), "primary"),
        button("Withdraw it", () => send({ cancel: true }), "danger"),
      ),
    );
  }

  // --- what programs get ----------------------------------------------------------------------------

  #values() {
    const { merged, refused, documents } = this.item;
    const profiles = [...new Set([DEFAULTS.profile, ...documents.map((each) => each.profile)])];
    return [
      profiles.length > 1 &&
        h(
          "div",
          { class: "choice", role: "group", "aria-label": "Profile" },
          profiles.map((profile) =>
            h(
              "button",
              {
                type: "button",
                "aria-pressed": profile === this.profile,
                onclick: () =>
                  go(
                    this.linkTo(this.name, {
                      show: "values",
                      profile: encodeURIComponent(profile),
                    }),
                  ),
              },
              inLine(profile),
            ),
          ),
        ),
      refused && h("p", { class: "fault", role: "alert" }, inLine(refused)),
      merged && this.#properties(merged),
    ];
  }

  #properties({ properties }) {
    const entries = Object.entries(properties);
    if (!entries.length) return h("p", { class: "empty" }, "Programs get no values.");
    return h(
      "div",
      { class: "scrolling" },
      h(
        "table",
        { class: "rows properties" },
        h(
          "thead",
          null,
          h(
            "tr",
            null,
            ["Name", "Value", "From"].map((title) => h("th", { scope: "col" }, title)),
          ),
        ),
        h(
          "tbody",
          null,
          entries.map(([name, { value, source }]) =>
            h(
              "tr",
              { key: name },
              h("th", { scope: "row", class: "code" }, inLine(name)),
              h(
                "td",
                { class: "code" },
                inLine(typeof value === "string" ? value : JSON.stringify(value)),
              ),
              h("td", { class: "quiet" }, inLine(source.replace(/^coordinator:/, ""))),
            ),
          ),
        ),
      ),
    );
  }

  // --- history --------------------------------------------------------------------------------------

  #history() {
    const { changes } = this.item;
    if (!changes.length) return h("p", { class: "empty" }, "No earlier versions are kept.");
    const writable = mayWriteAll(`${PREFIX}${this.name}/`);
    return h(
      "ol",
      { class: "history" },
      changes.map((each, index) => {
        const { revision, time, author, keys } = each;
        const shown = this.opened.get(revision);
        const names = keys.map(({ key }) => key.slice(PREFIX.length + this.name.length + 1));
        return h(
          "li",
          { key: revision },
          h(
            "div",
            { class: "version" },
            h(
              "button",
              {
                type: "button",
                class: "unfold",
                "aria-expanded": !!shown,
                onclick: () => this.#toggle(revision),
              },
              icon("open"),
              h("b", null, number(revision)),
              when(time),
              h("span", null, author ? inLine(author) : ""),
              h("span", { class: "quiet names" }, inLine(names.join(", "))),
            ),
            index === 0
              ? h("span", { class: "badge" }, "current")
              : h(
                  "button",
                  {
                    type: "button",
                    class: "small",
                    disabled: !writable,
                    "aria-label": `Roll back to revision ${revision}`,
                    onclick: () => this.#rollBack(revision, changes[index - 1].revision - 1),
                  },
                  "Roll back",
                ),
          ),
          shown,
        );
      }),
    );
  }

  /** Opens or closes what a revision changed. */
  async #toggle(revision) {
    if (!this.opened.delete(revision)) {
      this.opened.set(revision, h("p", { class: "empty" }, "Loading …"));
      this.draw();
      try {
        const range = { from: revision - 1, to: revision };
        const { differences } = await read(`${pathOf(this.name)}/diff`, range);
        this.opened.set(revision, showDifferences(differences));
      } catch (error) {
        const { isGap, message } = /** @type {import("../server/api.js").Failure} */ (error);
        const text = isGap ? "The version before this one is not kept any more." : message;
        this.opened.set(revision, h("p", { class: "empty" }, text));
      }
    }
    this.draw();
  }

  /**
   * Shows what would change, and makes all documents what they were at a revision. If they are not
   * all known at that one, offers `last`: the last revision before the next change.
   */
  async #rollBack(revision, last) {
    await attempt(async () => {
      const path = pathOf(this.name);
      const compare = () => read(`${path}/diff`, { from: revision });
      let gap = "";
      const { differences } = await compare().catch((error) => {
        if (!error.isGap) throw error;
        gap = `Revision ${number(revision)} is not kept in full. This is the last one before the next change.`;
        revision = last;
        return compare();
      });
      if (!differences.length) {
        notify("The configuration is the same as it was then.");
        return;
      }
      const turned = differences.map(({ key, before, after }) => ({
        key,
        before: after,
        after: before,
      }));
      const answer = await showDialog(
        `Roll back to revision ${number(revision)}?`,
        (close) => [
          gap ? h("p", null, gap) : null,
          h("p", null, "This changes ", counted(turned.length, "document"), ", in one step:"),
          h("div", null, showDifferences(turned)),
          h(
            "footer",
            null,
            h("button", { type: "button", onclick: () => close() }, "Cancel"),
            h(
              "button",
              { type: "button", class: "primary", autofocus: true, onclick: () => close("yes") },
              "Roll back",
            ),
          ),
        ],
        { wide: true },
      );
      if (answer !== "yes") return;
      const written = await change("POST", `${path}/rollback`, { revision });
      notify(`Rolled back, as revision ${number(written.revision)}.`);
      await this.load();
    });
  }
}

/** Returns the changed lines of each document. */
const showDifferences = (differences) =>
  differences.length
    ? differences.map(({ key, before, after }) =>
        h(
          "section",
          { class: "difference", key },
          h(
            "h3",
            { class: "code" },
            inLine(key),
            before === undefined
              ? h("span", { class: "badge good" }, "new")
              : after === undefined && h("span", { class: "badge bad" }, "deleted"),
          ),
          showChanges(bytesOf(before), bytesOf(after)),
        ),
      )
    : h("p", { class: "empty" }, "Nothing changed.");
