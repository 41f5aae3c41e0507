/** The view of publish/subscribe channels, with their rates, subscribers and live messages. */

import { Chart, SPAN_MS } from "../lib/chart.js";
import { ask, attempt, notify } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { icon } from "../lib/icons.js";
import { keyFromText } from "../lib/keys.js";
import { maskedText, shownOnce } from "../lib/secrets.js";
import { clipped } from "../lib/table.js";
import { clock, counted, inLine, number, size } from "../lib/text.js";
import { go } from "../routes.js";
import { mayRead, mayWrite } from "../server/account.js";
import { read, send, urlOf } from "../server/api.js";
import { loading } from "../server/connection.js";
import { Stream } from "../server/stream.js";
import { SplitView } from "./split_view.js";

const POLL_MS = 2000;
const MESSAGES_MAX = 200;
/** The maximum number of characters shown of a message. */
const SHOWN = 1000;

const rateOf = (rate) =>
  rate === null ? "–" : `${rate < 10 ? Number(rate.toFixed(1)) : number(Math.round(rate))}/s`;

export class ChannelsView extends SplitView {
  /** @param {HTMLElement} main */
  constructor(main) {
    super(main, { view: "channels", pollMs: POLL_MS, noun: "channels" });
    /** The rates of all channels in the last minutes. */
    this.samples = /** @type {{time: number, rates: Map<string, number>}[]} */ ([]);
    this.chart = new Chart(
      "Messages",
      [{ label: "messages", value: ({ rates }) => rates.get(this.name) ?? 0 }],
      rateOf,
    );
    this.overview = /** @type {any} */ (null);
    this.stream = /** @type {Stream | null} */ (null);
    /** The received messages, newest first. */
    this.messages =
      /** @type {{number: number, time: Date, text: import("../lib/dom.js").Child}[]} */ ([]);
    this.received = 0;
    this.readsItemAlone = false;
  }

  /** @param {import("../routes.js").Route} route */
  show(route) {
    if (route.name !== this.name) {
      this.#listen(false);
      this.messages = [];
    }
    super.show(route);
  }

  close() {
    this.#listen(false);
    super.close();
  }

  async readItems() {
    this.overview = await read("/channels");
    const time = Date.now();
    // Skip channels with binary names, which a route can't hold.
    const channels = this.overview.channels.filter((each) => "name" in each);
    this.samples.push({ time, rates: new Map(channels.map(({ name, rate }) => [name, rate])) });
    while (this.samples[0].time < time - SPAN_MS) this.samples.shift();
    return channels;
  }

  async readItem(name) {
    // A channel that is not listed is unused, unless the list is incomplete.
    const unlisted = { name, subscribers: this.overview.more ? null : 0 };
    return this.items?.find((each) => each.name === name) ?? unlisted;
  }

  describe({ rate, subscribers }) {
    return {
      dot: rate > 0 ? "good" : "",
      note: rateOf(rate),
      title: counted(subscribers, "subscriber"),
    };
  }

  summary() {
    const count = this.item?.subscribers;
    return count != null && h("span", { class: "quiet" }, counted(count, "subscriber"));
  }

  creation() {
    const choose = async () => {
      const answer = await ask(
        "Another channel",
        "A channel needs no setup. It is listed while it has subscribers or messages.",
        "Show",
        { fields: [{ name: "name", label: "Name", placeholder: "news", code: true }] },
      );
      if (answer?.name) go(this.linkTo(answer.name));
    };
    return [
      this.overview?.more &&
        h(
          "p",
          { class: "empty" },
          "There are more channels or patterns than are listed and filtered here.",
        ),
      h("button", { type: "button", onclick: choose }, icon("add"), "Another channel"),
    ];
  }

  hint() {
    if (!this.overview) return h("p", { class: "empty" }, this.failure || loading());
    const { members, patterns } = this.overview;
    const titles = ["Node", "Subscribers", "Published", "Delivered", "Missed", "Cut off"];
    return [
      h("h1", null, "Messages of all nodes"),
      h(
        "div",
        { class: "scrolling" },
        h(
          "table",
          { class: "rows" },
          h(
            "thead",
            null,
            h(
              "tr",
              null,
              titles.map((title, index) =>
                h("th", { scope: "col", class: index ? "number" : null }, title),
              ),
            ),
          ),
          h(
            "tbody",
            null,
            members.map((member) =>
              h(
                "tr",
                { key: member.name },
                h("th", { scope: "row" }, inLine(member.name)),
                [
                  member.subscribers,
                  member.published,
                  member.delivered,
                  member.dropped,
                  member.cut_off,
                ].map((value, index) =>
                  h("td", { class: "number", "data-title": titles[index + 1] }, number(value)),
                ),
              ),
            ),
          ),
        ),
      ),
      h(
        "p",
        { class: "quiet" },
        "Counted since each node started. Nodes that don't respond are left out. ",
        "Messages are missed by nodes, and subscribers cut off, if they read too slowly.",
      ),
      patterns.length > 0 &&
        h(
          "section",
          null,
          h("h2", null, "Patterns"),
          h(
            "dl",
            { class: "variants" },
            patterns.map(({ pattern, pattern_base64: encoded, subscribers }) => [
              h("dt", { class: "code" }, inLine(pattern ?? `${encoded} (base64)`)),
              h("dd", null, counted(subscribers, "subscriber")),
            ]),
          ),
        ),
    ];
  }

  detail() {
    this.chart.draw(this.samples, []);
    const key = keyFromText(`/channels/${this.name}`);
    const writable = mayWrite(key);
    return [
      h(
        "div",
        { class: "actions" },
        mayRead(key) &&
          h(
            "button",
            {
              type: "button",
              "aria-pressed": !!this.stream,
              title: "While it listens, this page is one of the subscribers.",
              onclick: () => this.#listen(!this.stream),
            },
            icon(this.stream ? "pause" : "resume"),
            this.stream ? "Stop listening" : "Listen",
          ),
        // This is not a `changeButton`, because publishing needs no majority: messages go to all reachable members.
        writable &&
          h(
            "button",
            { type: "button", onclick: () => this.#publish() },
            icon("upload"),
            "Publish",
          ),
      ),
      mayRead(key)
        ? this.chart.element
        : h("p", { class: "empty" }, `This needs the right to read /channels/${this.name}.`),
      this.messages.length === MESSAGES_MAX &&
        h(
          "p",
          { class: "quiet" },
          `The last ${MESSAGES_MAX} of ${number(this.received)} messages.`,
        ),
      (this.stream || this.messages.length > 0) && this.#messages(),
    ];
  }

  /** @param {boolean} wanted */
  #listen(wanted) {
    this.stream?.close();
    this.stream = null;
    if (wanted) {
      this.messages = [];
      this.received = 0;
      this.stream = new Stream(
        urlOf("/subscribe", { channel: encodeURIComponent(this.name) }),
        ({ kind, data }) => {
          if (kind !== "message") return;
          this.received += 1;
          const text = shownOnce(() => textOfMessage(data));
          this.messages.unshift({ number: this.received, time: new Date(), text });
          this.messages.length = Math.min(this.messages.length, MESSAGES_MAX);
          this.draw();
        },
        (failure) => {
          this.stream = null;
          notify(failure.message, { failed: true });
          this.draw();
        },
        { withoutSlot: "fail" },
      );
    }
    this.draw();
  }

  async #publish() {
    // The browser's back button can change the channel while the dialog is open.
    const { name } = this;
    const answer = await ask(
      `Publish to ${name}`,
      "Everybody who has subscribed gets the message now. It is not stored.",
      "Publish",
      { fields: [{ name: "message", label: "Message", code: true }] },
    );
    if (!answer) return;
    await attempt(async () => {
      const url = urlOf(`/channels/${encodeURIComponent(name)}`);
      const response = await send(url, { method: "POST", body: answer.message });
      const { receivers } = await response.json();
      notify(`Delivered to ${counted(receivers, "subscriber")}.`);
    });
  }

  #messages() {
    if (!this.messages.length) return h("p", { class: "empty" }, "Waiting for messages …");
    return h(
      "ol",
      { class: "messages", "aria-label": "Messages" },
      this.messages.map(({ number: key, time, text }) =>
        h("li", { key }, h("time", null, clock(time)), h("span", { class: "code" }, text)),
      ),
    );
  }
}

function textOfMessage({ value, value_base64: encoded }) {
  if (value === undefined) return `${size(atob(encoded).length)} that are no text`;
  // What marks a secret may follow the part that is shown.
  return clipped(maskedText(value.slice(0, 10 * SHOWN)), SHOWN);
}
