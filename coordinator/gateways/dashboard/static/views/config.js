/** The view of applications' configuration: the documents, the merged values that programs get, and the history. */

import { nameInKeys, readReports, refusals, showPrograms } from "../config/programs.js";
import { rolloutButtons } from "../config/rollout.js";
import { applicationTable } from "../config/table.js";
import { caution, confirmChange } from "../confirm.js";
import { changeButton, readOnly } from "../controls.js";
import { showChanges } from "../keys/comparison.js";
import { toUtf8 } from "../lib/bytes.js";
import { ask, notify } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { icon } from "../lib/icons.js";
import { stringify } from "../lib/json.js";
import { keyFromText, keyToUrl } from "../lib/keys.js";
import { looksSecret, masked, secretsButton, shownOnce } from "../lib/secrets.js";
import { badge, below, table } from "../lib/table.js";
import { ago, counted, inLine, number, showKey, when } from "../lib/text.js";
import { go, linkTo, textOf } from "../routes.js";
import { mayReadAll, mayWriteAll, mayWriteSome } from "../server/account.js";
import { read } from "../server/api.js";
import { showMissing } from "../server/secondary.js";
import { SplitView } from "./split_view.js";

const PREFIX = "/config/";
const TABS = { documents: "Documents", values: "Values", programs: "Programs", history: "History" };
/** How often the reports of programs are read. */
const REPORTS_MS = 3000;
const FAULTS_SHOWN = 5;
const SHARED = "/config/application/";
/** The profile and label of a document whose key does not name them. */
const DEFAULTS = { profile: "default", label: "main" };

const bytesOf = (text) => toUtf8(text ?? "");
const textOfValue = (value) => (typeof value === "string" ? value : stringify(value));
const pathOf = (application) => `/config/${encodeURIComponent(application)}`;
const linkToKey = (key) => linkTo("keys", { key: keyToUrl(keyFromText(key)) });

export class ConfigView extends SplitView {
  /** @param {HTMLElement} main */
  constructor(main) {
    super(main, { view: "config", prefix: PREFIX, noun: "applications", title: "Config" });
    /** The functions that draw the diffs of the expanded history entries, by revision. */
    this.opened = /** @type {Map<number, () => import("../lib/dom.js").Child>} */ (new Map());
    /** Whether any diff that was expanded so far contains a secret. */
    this.openedSecrets = false;
    this.begun = false;
    this.reporting = setInterval(() => document.hidden || this.#loadReports(), REPORTS_MS);
  }

  close() {
    clearInterval(this.reporting);
    super.close();
  }

  /** The key prefix of the selected application. */
  get prefix() {
    return `${PREFIX}${nameInKeys(this.name)}/`;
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
      this.begun = this.openedSecrets = false;
    }
    super.show(route);
  }

  async readRows() {
    return (await read("/overview/config")).rows;
  }

  table() {
    return applicationTable(this.rows, this.tableListing);
  }

  async readItems() {
    return (await read("/config")).applications;
  }

  async readItem(name) {
    const { tab, prefix } = this;
    const path = pathOf(name);
    const item = {
      tab,
      documents: [],
      reports: await readReports(name, tab === "programs"),
      merged: null,
      refused: "",
      /** The prefixes that this tab needs and the user may not read. */
      lacking: [prefix, ...(tab === "values" ? [SHARED] : [])].filter((each) => !mayReadAll(each)),
      changes: /** @type {any[]} */ ([]),
    };
    try {
      item.documents = (await read(path)).documents;
      if (tab === "documents" || tab === "programs") item.lacking = [];
      if (item.lacking.length) return item;
      if (tab === "history") {
        item.changes = (await read(`${path}/history`)).changes;
        if (!this.begun && item.changes.length) this.#toggle(item.changes[0].revision);
        this.begun = true;
      }
      if (tab === "values") {
        item.merged = await read(`${path}/merged`, { profile: encodeURIComponent(this.profile) });
      }
    } catch (error) {
      // Show a refusal inside the tab. One cause is a placeholder for a missing value, which programs refuse too.
      const { status, message } = /** @type {import("../server/api.js").Failure} */ (error);
      if (status !== 400 && status !== 403) throw error;
      item.refused = message;
    }
    return item;
  }

  async #loadReports() {
    const { item, loads } = this;
    if (this.showsTable && (loads.shown === loads.begun || this.failure)) this.load();
    if (!item) return;
    const reports = await readReports(this.name, item.tab === "programs");
    item.reports = reports.missing ? { ...item.reports, missing: reports.missing } : reports;
    this.draw();
  }

  describe(application) {
    const { documents } = application;
    return documents ? { note: number(documents), title: counted(documents, "document") } : {};
  }

  summary() {
    const documents = this.item?.documents;
    if (!documents?.length && this.item?.lacking?.length) return null;
    return documents && h("span", { class: "quiet" }, counted(documents.length, "document"));
  }

  detail() {
    const { faults, missing } = this.item.reports;
    return [
      showMissing(missing),
      faults
        .slice(0, FAULTS_SHOWN)
        .map((fault) =>
          h(
            "p",
            { class: "fault", role: "alert" },
            h("b", null, inLine(fault.instance)),
            " reports: ",
            inLine(fault.error),
          ),
        ),
      faults.length > FAULTS_SHOWN &&
        h("p", { class: "cut" }, `And ${counted(faults.length - FAULTS_SHOWN, "more program")}.`),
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
          changeButton(
            mayWriteSome(this.prefix),
            { onclick: () => this.#create() },
            icon("add"),
            "New document",
          ),
        this.#hasSecrets() && secretsButton(),
        !mayWriteSome(this.prefix) && readOnly(),
      ),
      this.#content(),
    ];
  }

  #content() {
    const { tab, lacking, refused, reports } = this.item;
    if (tab !== this.tab) return h("p", { class: "empty" }, "Loading …");
    if (lacking.length) {
      return h(
        "p",
        { class: "empty" },
        "This needs the right to read all keys below ",
        lacking.map((prefix, index) => [index > 0 && " and ", h("code", null, showKey(prefix))]),
        lacking.includes(SHARED) ? ", which all applications share." : ".",
      );
    }
    if (tab === "values") return this.#values();
    if (refused) return h("p", { class: "fault", role: "alert" }, inLine(refused));
    if (tab === "programs") return showPrograms(this.name, reports);
    return tab === "history" ? this.#history() : this.#documents();
  }

  /** Returns whether the current tab contains a secret. */
  #hasSecrets() {
    const { tab, documents, merged } = this.item;
    if (tab === "history")
      return (
        this.openedSecrets || documents.some(({ key, value }) => looksSecret(key, value ?? ""))
      );
    if (tab === "documents") {
      return documents.some(
        ({ key, value, next }) => next && looksSecret(key, `${value}\n${next.value}`),
      );
    }
    const properties = Object.entries(merged?.properties ?? {});
    return properties.some(([name, { value }]) => looksSecret(name, textOfValue(value)));
  }

  async #create() {
    const answer = await ask(
      "New document",
      "A profile gets what is different for it in a document with its name, such as prod.yaml.",
      "Continue",
      { fields: [{ name: "name", label: "Name", value: "default.yaml", code: true }] },
    );
    if (answer?.name) go(linkTo("keys", { key: keyToUrl(this.prefix + keyFromText(answer.name)) }));
  }

  // --- documents -----------------------------------------------------------------------------------

  #documents() {
    const { documents, reports } = this.item;
    const refused = refusals(documents, reports);
    if (!documents.length) {
      return h("p", { class: "empty" }, "This application has no documents at the moment.");
    }
    return [
      table("Documents", documents, ({ key }) => key, [
        {
          title: "Document",
          cell: ({ key, label }) => [
            h(
              "a",
              { class: "code", href: linkToKey(key) },
              inLine(key.slice(key.lastIndexOf("/") + 1)),
            ),
            label !== DEFAULTS.label && below("label ", inLine(label)),
          ],
        },
        { title: "State", cell: (each) => stateOf(each, refused.get(each), reports.known) },
        { title: "Profile", cell: ({ profile }) => inLine(profile) },
        { title: "Changed", cell: ({ time }) => ago(time), kind: "short" },
        { title: "By", cell: ({ author }) => author && inLine(author) },
        { title: "Revision", cell: ({ revision }) => number(revision), kind: "number" },
      ]),
      documents.filter((document) => document.next).map((document) => this.#rollout(document)),
    ];
  }

  /** Returns the section for a document's rollout, with the diff to the next version and the buttons. */
  #rollout({ key, value, next }) {
    const name = h("code", null, inLine(key.slice(key.lastIndexOf("/") + 1)));
    const labels = Object.entries(next.labels).map(([name, wanted]) => `${name}=${wanted}`);
    return h(
      "section",
      { class: "rollout", key: `next ${key}` },
      h(
        "h2",
        null,
        `${next.percent} % of the instances`,
        labels.length > 0 && [", and those with ", inLine(labels.join(", ")), ","],
        " have a new version of ",
        name,
      ),
      showChanges(bytesOf(value), bytesOf(next.value), key),
      h(
        "div",
        { class: "actions" },
        rolloutButtons(pathOf(this.name), key, () => this.load()),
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
              h("td", { class: "code" }, inLine(masked(name, textOfValue(value)))),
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
    const writable = mayWriteAll(this.prefix);
    return h(
      "ol",
      { class: "history" },
      changes.map((each, index) => {
        const { revision, time, author, keys } = each;
        const shown = this.opened.get(revision);
        const names = keys.map(({ key }) => key.split("/").slice(3).join("/"));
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
              : changeButton(
                  writable,
                  {
                    class: "small",
                    "aria-label": `Roll back to revision ${revision}`,
                    onclick: () => this.#rollBack(revision, changes[index - 1].revision - 1),
                  },
                  "Roll back",
                ),
          ),
          shown?.(),
        );
      }),
    );
  }

  /** Expands or collapses the diff of a revision. */
  async #toggle(revision) {
    if (!this.opened.delete(revision)) {
      this.opened.set(revision, () => h("p", { class: "empty" }, "Loading …"));
      this.draw();
      try {
        const range = { from: revision - 1, to: revision };
        const { differences } = await read(`${pathOf(this.name)}/diff`, range);
        this.openedSecrets ||= differences.some(({ key, before, after }) =>
          [before, after].some((text) => looksSecret(key, text ?? "")),
        );
        this.opened.set(
          revision,
          shownOnce(() => showDifferences(differences)),
        );
      } catch (error) {
        const { isGap, message } = /** @type {import("../server/api.js").Failure} */ (error);
        const text = isGap ? "The version before this one is not kept any more." : message;
        this.opened.set(revision, () => h("p", { class: "empty" }, text));
      }
    }
    this.draw();
  }

  /**
   * Previews a rollback of all documents to `revision`, and applies it if the user confirms. If that revision is no
   * longer kept in full, the dialog offers `last`, which is the last revision before the next change.
   */
  #rollBack(revision, last) {
    const path = pathOf(this.name);
    let gap = "";
    return confirmChange("roll-back", async () => {
      const compare = () => read(`${path}/diff`, { from: revision });
      const { differences, etag } = await compare().catch((error) => {
        if (!error.isGap) throw error;
        gap = `Revision ${number(revision)} is not kept in full. This is the last one before the next change.`;
        revision = last;
        return compare();
      });
      if (!differences.length) throw new Error("The configuration is the same as it was then.");
      const turned = differences.map(({ key, before, after }) => ({
        key,
        before: after,
        after: before,
      }));
      return {
        title: `Roll back to revision ${number(revision)}?`,
        text: gap,
        details: [
          turned.some(({ key, after }) => key.endsWith("+next") && after != null) &&
            caution(
              "This restores a rollout, so some instances get its version. ",
              "To avoid that, roll back to a revision before the rollout began.",
            ),
          h("p", null, "This changes ", counted(turned.length, "document"), ", in one step:"),
          h("div", null, showDifferences(turned)),
        ],
        action: "Roll back",
        wide: true,
        etag,
        apply: async (write) => {
          const written = await write("POST", `${path}/rollback`, { revision });
          notify(`Rolled back, as revision ${number(written.revision)}.`);
          await this.load();
        },
      };
    });
  }
}

function stateBadge({ error, next }, refused, known) {
  if (error) return badge("unreadable", "bad");
  if (refused) return badge("refused", "bad");
  if (next) return badge("rolling out", "warning");
  return known ? badge("in use", "good") : badge("readable");
}

/**
 * Returns the badges that say whether programs can use a document, and whether it has a schema.
 * @param {any} document
 * @param {number | undefined} refused The number of programs that refuse the document.
 * @param {boolean} known whether the user may read the faults of programs
 */
const stateOf = ({ error, next, schema }, refused, known) => [
  stateBadge({ error, next }, refused, known),
  schema && [
    " ",
    h(
      "a",
      { class: "badge", href: linkToKey(schema), title: "What does not fit it is refused." },
      "schema",
    ),
  ],
  error && below(inLine(error)),
  !!refused && below(`by ${counted(refused, "program")}`),
];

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
          showChanges(bytesOf(before), bytesOf(after), key),
        ),
      )
    : h("p", { class: "empty" }, "Nothing changed.");
