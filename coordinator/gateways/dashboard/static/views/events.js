/** The view that lists changes of keys as they happen. */

import { h, oncePerFrame, render, shows } from "../lib/dom.js";
import { icon } from "../lib/icons.js";
import { keyFromText, keyFromUrl, keyIn, keyToUrl, textOfKey } from "../lib/keys.js";
import { secretsButton, shownOnce } from "../lib/secrets.js";
import { counted, inLine, number, showKey, when } from "../lib/text.js";
import { previewOf } from "../keys/folder_pane.js";
import { currentRoute, go, linkTo, textOf } from "../routes.js";
import { mayReadSome } from "../server/account.js";
import { read, urlOf } from "../server/api.js";
import { serviceName } from "../server/service_names.js";
import { Stream } from "../server/stream.js";

/** The maximum number of events kept; the oldest are dropped. */
const EVENTS_MAX = 1000;
/** How many revisions before the current one are shown at first. */
const BACK = 200;
const PREVIEW_BYTES = 200;
const TYPING_MS = 250;
const NAMING_MS = 500;
/** The prefix of the cluster's internal keys, many of which change all the time. */
const SYSTEM = "/system/";

/** @typedef {{revision: number, time?: string, author?: string, change: any, key: string, preview: Function, id: string}} Event */

/** Returns why a key was deleted, or an empty string for an ordinary delete request. */
const causeOf = ({ cause }) => (cause === "deleted" ? "" : cause.replaceAll("_", " "));

/** Returns the portable name of the service that a key belongs to, or an empty string for other keys. */
const serviceOf = (key) => /^\/services\/([a-z0-9-]+)\//.exec(key)?.[1] ?? "";

/** Returns the display name of a key's service if it differs from the name in the key, or else an empty string. */
function hiddenName(key) {
  const service = serviceOf(key);
  return serviceName(service) === service ? "" : serviceName(service);
}

export class EventsView {
  /** @param {HTMLElement} main */
  constructor(main) {
    this.main = main;
    /** @type {Event[]} The events, newest first. */
    this.events = [];
    this.prefix = /** @type {string | null} */ (null);
    this.system = false;
    this.closed = false;
    this.type = "";
    this.text = "";
    this.paused = false;
    /** Events since the user paused. */
    this.waiting = /** @type {Event[]} */ ([]);
    this.failure = "";
    /** The first revision that is watched, or undefined if the watch began with new changes. */
    this.from = /** @type {number | undefined} */ (undefined);
    this.typing = 0;
    /** The filters that were typed, and are not in the URL yet. */
    this.typed = /** @type {Record<string, string>} */ ({});
    /** The services that have had an event. */
    this.services = new Set([""]);
    this.naming = 0;
    this.shortcuts = [
      { keys: "/", does: "Filter by key", run: () => main.querySelector("input")?.focus() },
      { keys: "p", does: "Pause or continue", run: () => this.#pause() },
    ];
    this.draw = oncePerFrame(() => this.closed || this.#draw());
  }

  /** @param {import("../routes.js").Route} route */
  show({ parameters }) {
    this.type = parameters.type ?? "";
    this.text = textOf(parameters.text);
    const prefix = keyFromUrl(parameters.prefix ?? "");
    const system = !!parameters.system || prefix.startsWith(SYSTEM.slice(0, -1));
    if (prefix !== this.prefix || system !== this.system) {
      this.prefix = prefix;
      this.system = system;
      this.#follow();
    }
    this.draw();
  }

  close() {
    this.closed = true;
    this.stream?.close();
    clearTimeout(this.typing);
    clearTimeout(this.naming);
  }

  /** Starts the watch up to `BACK` revisions in the past, so that the list does not begin empty. */
  async #follow() {
    const { prefix } = this;
    const attempt = (this.attempt = {});
    this.stream?.close();
    this.events = [];
    this.waiting = [];
    this.failure = "";
    let from;
    try {
      const { revision, node } = await read("/cluster");
      from = Math.max(node.compacted_revision + 1, revision - BACK, 1);
    } catch {
      // If the current revision can't be read, the watch shows only new changes.
    }
    if (attempt !== this.attempt || this.closed) return;
    this.from = from;
    const url = urlOf("/watch", {
      prefix: keyToUrl(prefix ?? ""),
      value_limit: PREVIEW_BYTES,
      from,
      readable: 1,
    });
    this.stream = new Stream(
      url,
      ({ kind, data }) => kind === "change" && this.#receive(data),
      (failure) => {
        if (failure.isGap) this.#follow();
        else if (failure.status === 403) this.failure = "You may read no keys with this prefix.";
        else this.failure = failure.message;
        this.draw();
      },
    );
  }

  #receive({ revision, time, author, changes }) {
    const list = this.paused ? this.waiting : this.events;
    for (const change of changes) {
      const key = keyIn(change);
      // Don't store hidden system events, because they would push all other events out of the list.
      if (!this.system && key.startsWith(SYSTEM)) continue;
      this.#learnName(serviceOf(key));
      const preview = shownOnce(() => previewOf(change));
      list.unshift({ revision, time, author, change, key, preview, id: `${revision} ${key}` });
    }
    list.length = Math.min(list.length, EVENTS_MAX);
    this.draw();
  }

  /** Fetches the display names of services when a new service appears. Calls within `NAMING_MS` share one fetch. */
  #learnName(service) {
    if (this.services.has(service)) return;
    this.services.add(service);
    this.naming ||= setTimeout(async () => {
      this.naming = 0;
      let next;
      do {
        // Ignore errors, because events are still readable without display names.
        ({ next } = await read("/services", { next }).catch(() => ({})));
      } while (next && !this.closed);
      this.draw();
    }, NAMING_MS);
  }

  #pause() {
    this.paused = !this.paused;
    if (!this.paused) {
      this.events = [...this.waiting, ...this.events].slice(0, EVENTS_MAX);
      this.waiting = [];
    }
    this.draw();
  }

  /** Writes the filters into the URL after a pause in typing, so that the link can be shared. */
  #filter(changed) {
    Object.assign(this.typed, changed);
    clearTimeout(this.typing);
    this.typing = setTimeout(() => {
      const { parameters } = currentRoute();
      go(linkTo("events", { ...parameters, ...this.typed }), { replace: true });
      this.typed = {};
    }, TYPING_MS);
  }

  /** @param {Event} event */
  #matches(event) {
    const { change, key } = event;
    if (this.type && change.type !== this.type) return false;
    if (!this.text) return true;
    return [textOfKey(key), change.value, this.#event(event)].some((each) =>
      shows(each, this.text),
    );
  }

  #draw() {
    const shown = this.events
      .filter((event) => this.#matches(event))
      .map((event) => this.#event(event));
    const { parameters } = currentRoute();
    const typed = { ...parameters, ...this.typed };
    const choose = (type, label) =>
      h(
        "button",
        {
          type: "button",
          "aria-pressed": this.type === type,
          onclick: () => go(linkTo("events", { ...parameters, type }), { replace: true }),
        },
        label,
      );
    render(
      this.main,
      h("h1", { class: "only-read-aloud" }, "Events"),
      h(
        "div",
        { class: "filters" },
        h("input", {
          type: "search",
          class: "code",
          placeholder: "Key prefix",
          "aria-label": "Key prefix",
          autocapitalize: "none",
          spellcheck: "false",
          value: textOfKey(keyFromUrl(typed.prefix ?? "")) ?? "",
          oninput: (event) => this.#filter({ prefix: keyToUrl(keyFromText(event.target.value)) }),
        }),
        h("input", {
          type: "search",
          placeholder: "Text or author",
          "aria-label": "Text or author",
          value: textOf(typed.text),
          oninput: (event) => this.#filter({ text: encodeURIComponent(event.target.value) }),
        }),
        h(
          "div",
          { class: "choice", role: "group", "aria-label": "Kind of change" },
          choose("", "All"),
          choose("put", "Written"),
          choose("delete", "Deleted"),
        ),
        mayReadSome(SYSTEM) &&
          h(
            "label",
            { class: "check" },
            h("input", {
              type: "checkbox",
              checked: this.system,
              disabled: this.system && !parameters.system,
              onchange: (event) =>
                go(
                  linkTo("events", {
                    ...currentRoute().parameters,
                    system: event.target.checked ? "1" : null,
                  }),
                  { replace: true },
                ),
            }),
            "System keys",
          ),
        h(
          "button",
          { type: "button", "aria-pressed": this.paused, onclick: () => this.#pause() },
          icon(this.paused ? "resume" : "pause"),
          this.paused ? `Continue (${counted(this.waiting.length, "new event")})` : "Pause",
        ),
        secretsButton(shown),
      ),
      this.failure && h("p", { class: "empty" }, this.failure),
      !this.failure &&
        !shown.length &&
        h(
          "p",
          { class: "empty" },
          this.events.length
            ? `None of the ${counted(this.events.length, "change")} matches the filters.`
            : "No recent changes. New ones appear here by themselves.",
        ),
      h("ol", { class: "events" }, shown),
      this.#end(),
    );
  }

  /** Says why the list has no older changes. */
  #end() {
    const text =
      this.events.length === EVENTS_MAX
        ? `Only the last ${number(EVENTS_MAX)} changes are kept.`
        : this.from &&
          this.from > 1 &&
          `Changes before revision ${number(this.from)} are not shown.`;
    return !!text && h("p", { class: "cut" }, text);
  }

  /** @param {Event} event */
  #event({ id, revision, time, author, change, key, preview }) {
    const deleted = change.type === "delete";
    const service = hiddenName(key);
    return h(
      "li",
      { key: id },
      h(
        "a",
        { href: linkTo("keys", { key: keyToUrl(key) }) },
        when(time),
        h("span", { class: "quiet revision" }, number(revision)),
        h("span", { class: `badge ${deleted ? "bad" : ""}` }, deleted ? "deleted" : "written"),
        h("span", { class: "name" }, service && [h("b", null, inLine(service)), " "], showKey(key)),
        deleted ? h("span", { class: "preview quiet" }, causeOf(change)) : preview,
        h("span", { class: "author quiet" }, author && inLine(author)),
      ),
    );
  }
}
