/** What the running programs make of the user's last change of their configuration, and the way back. */

import { changeButton } from "../controls.js";
import { writeEntry } from "../keys/entry.js";
import { notify } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { newDrafts } from "../lib/drafts.js";
import { icon } from "../lib/icons.js";
import { keyToUrl } from "../lib/keys.js";
import { counted, inLine, number, showKey } from "../lib/text.js";
import { change, read } from "../server/api.js";
import { secondary, showMissing } from "../server/secondary.js";
import { applicationOf, fileOf, pathOf } from "./names.js";

/** Programs are asked about often during the first seconds after a change, and then less often. */
const POLL_MS = { early: 400, late: 3000 };
const EARLY_MS = 10_000;
const REFUSALS_SHOWN = 5;

/** The last change of each application. Like a draft, it is kept while the user looks at other views. */
export const effects = /** @type {Map<string, Effect>} */ (newDrafts());

/**
 * Tells the user that a key was changed: with its effect if programs read the key, and otherwise with a notice.
 *
 * @param {string} key
 * @param {number} revision The revision of the change.
 * @param {string} text What has happened, as a sentence.
 * @param {import("../keys/entry.js").Entry | null} before The entry that the change has replaced.
 * @param {{deleted?: boolean}} [options]
 */
export function reportKeyChange(key, revision, text, before, { deleted = false } = {}) {
  const application = applicationOf(key);
  if (!application) return deleted ? undefined : notify(text);
  const undo = async () => {
    const current = deleted ? null : { revision };
    if (before) return writeEntry(key, before.bytes, current, { restores: true });
    const headers = { "If-Match": `"${revision}"` };
    const name = keyToUrl(key);
    return (await change("DELETE", "/key", undefined, { name }, { headers })).revision;
  };
  // A key that is created again would not belong to its former session, and so would never expire.
  const possible = !deleted || (before && !before.session);
  effects.set(application, new Effect(application, revision, text, possible ? undo : null, key));
}

/**
 * Shows the effect of a change that is taken back by a rollback of the whole application.
 *
 * @param {string} application
 * @param {number} revision The revision of the change.
 * @param {string} text What has happened, as a sentence.
 * @param {{key?: string, reversible?: boolean}} [options] Keys shows the effect beside `key`. `reversible` is false if
 *   the change has also touched keys outside the application.
 */
export function reportChange(application, revision, text, { key = "", reversible = true } = {}) {
  const undo = async () => {
    const path = pathOf(application);
    const { etag } = await read(`${path}/diff`, { from: revision - 1, to: revision });
    const headers = { "If-Match": `"${etag}"` };
    const body = { revision: revision - 1, exact: true };
    return (await change("POST", `${path}/rollback`, body, {}, { headers })).revision;
  };
  effects.set(application, new Effect(application, revision, text, reversible ? undo : null, key));
}

class Effect {
  /**
   * @param {string} application
   * @param {number} revision
   * @param {string} text
   * @param {(() => Promise<number>) | null} undo Takes the change back and returns the new revision. It fails with the
   *   status 412 if that would overwrite a later change.
   * @param {string} [key] The key that the change is about, if there is one.
   */
  constructor(application, revision, text, undo, key = "") {
    this.application = application;
    this.revision = revision;
    this.text = text;
    this.undo = undo;
    this.key = key;
    /** The node's last answer, or null until the first one arrives. */
    this.counts = /** @type {any} */ (null);
    this.fault = "";
    this.busy = false;
    this.polling = false;
    this.focused = false;
    this.began = performance.now();
    this.draw = () => {};
  }

  /** Returns whether the effect lists the refusal of a program. */
  lists(instance) {
    return !!this.counts?.refusals?.some((each) => each.instance === instance);
  }

  /** Reads the counts once, and redraws. Each drawing asks again, so the polling ends when nobody looks. */
  async #poll() {
    if (this.polling || this.counts?.denied) return;
    this.polling = true;
    const early = performance.now() - this.began < EARLY_MS;
    if (this.counts)
      await new Promise((done) => setTimeout(done, POLL_MS[early ? "early" : "late"]));
    const request = read(`${pathOf(this.application)}/effect`, { revision: this.revision }).catch(
      (error) => {
        if (error.status !== 403) throw error;
        return { denied: error.message };
      },
    );
    this.counts = await secondary("The effect on programs", request);
    this.polling = false;
    this.draw();
  }

  async #takeBack() {
    const { application, undo, key } = this;
    if (!undo || this.busy) return;
    this.busy = true;
    this.fault = "";
    try {
      const revision = await undo();
      const text = `Revision ${number(this.revision)} is taken back, as revision ${number(revision)}.`;
      effects.set(application, new Effect(application, revision, text, null, key));
    } catch (error) {
      const { message, status } = /** @type {import("../server/api.js").Failure} */ (error);
      this.fault =
        status === 412
          ? "There has been a later change, so nothing was taken back. History has all versions."
          : message;
    }
    this.busy = false;
    this.draw();
  }

  /** @param {() => void} draw Redraws the view that shows the effect. */
  view(draw) {
    this.draw = draw;
    this.#poll();
    const dismiss = () => {
      effects.delete(this.application);
      document.getElementById("main")?.focus();
      draw();
    };
    // The focus goes to the section and not to its button, so that a repeated Enter takes nothing back.
    const focus = (section) => {
      if (!this.focused) requestAnimationFrame(() => section.focus());
      this.focused = true;
    };
    const refused = this.counts?.refusing > 0;
    const caused = this.counts?.refusing > (this.counts?.refused_before ?? 0);
    return h(
      "section",
      {
        key: `effect ${this.revision}`,
        class: `effect ${refused ? "refused" : ""}`,
        "aria-label": "Effect of your change",
        tabindex: -1,
        created: focus,
      },
      h(
        "header",
        null,
        h("h2", null, this.key && [h("code", null, showKey(fileOf(this.key))), ": "], this.text),
        changeButton(
          !!this.undo && !this.counts?.replaced,
          { class: caused ? "primary" : null, onclick: () => this.#takeBack() },
          "Take this change back",
        ),
        h(
          "button",
          { type: "button", class: "plain", "aria-label": "Dismiss", onclick: dismiss },
          icon("close"),
        ),
      ),
      h(
        "div",
        { class: "part", role: "status" },
        showCounts(this.counts),
        showLimits(this.counts ?? {}),
      ),
      this.fault && h("p", { class: "fault", role: "alert" }, inLine(this.fault)),
    );
  }
}

function showLimits(counts) {
  const { replaced, changed_again: changedAgain, refusing, partial } = counts;
  const before = counts.refused_before;
  return [
    before > 0 &&
      `${counted(before, "program")} ${before === 1 ? "was" : "were"} already refusing before this change. ` +
        "Look for the cause in History.",
    replaced &&
      "The change was stored, and the document has been changed again since. History has all versions.",
    !replaced &&
      changedAgain &&
      refusing > 0 &&
      "There has been a later change, which may be the cause.",
    partial && "Programs whose reports you may not read are not counted.",
  ].map((text) => text && h("p", { class: "quiet" }, text));
}

function showCounts(counts) {
  if (!counts) return h("p", null, "Asking for the reports of programs …");
  const { taken, waiting, refusing, refusals, unaffected, replaced, missing, denied } = counts;
  if (missing) return showMissing(missing);
  if (denied) return h("p", null, "You may not see what programs make of it: ", inLine(denied));
  const affected = taken + waiting + refusing;
  if (!affected && !unaffected) {
    return h(
      "p",
      null,
      "No running program reports which settings it uses, so it is unknown whether any has taken this change. ",
      "Programs that read their settings over HTTP don't report.",
    );
  }
  // Programs that have gone on to a later version of the document can't be counted.
  const unknown = replaced && waiting > 0;
  const more = refusing - Math.min(refusals.length, REFUSALS_SHOWN);
  return [
    h(
      "p",
      null,
      affected > 0 &&
        !unknown &&
        h("b", null, `Taken by ${number(taken)} of ${counted(affected, "running program")}. `),
      refusing > 0 && `Refused by ${number(refusing)}. `,
      unknown
        ? `Its effect on ${counted(waiting, "program")} can't be told apart from that of a later change. `
        : waiting > 0 && `Waiting for ${number(waiting)}. `,
      unaffected > 0 &&
        (affected
          ? `It doesn't apply to ${counted(unaffected, "other program")}.`
          : `It applies to no program that reports (${number(unaffected)} running).`),
    ),
    refusals
      .slice(0, REFUSALS_SHOWN)
      .map(({ instance, profiles, error }) =>
        h(
          "p",
          { class: "fault" },
          h("b", null, inLine(instance)),
          profiles.length > 0 && [" (", inLine(profiles.join(", ")), ")"],
          " refuses it: ",
          inLine(error),
        ),
      ),
    more > 0 && h("p", { class: "cut" }, `And ${counted(more, "more program")}.`),
  ];
}
