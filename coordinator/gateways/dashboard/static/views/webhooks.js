/** Webhooks: whether their targets accept requests, and the last deliveries. */

import { confirmChange } from "../confirm.js";
import { changeButton } from "../controls.js";
import { attempt, notify } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { keyIn } from "../lib/keys.js";
import { maskedText, maskedUrl } from "../lib/secrets.js";
import { badge, below, clipped, part, properties, table } from "../lib/table.js";
import { ago, counted, inLine, number, showKey, when } from "../lib/text.js";
import { go, linkTo } from "../routes.js";
import { change, read } from "../server/api.js";
import { backTo, nothing } from "./listing.js";
import { TabView } from "./tab_view.js";

const COLOURS = { active: "good", failing: "bad", paused: "warning" };

function scopeOf(webhook) {
  const code = (name) => h("code", null, showKey(keyIn(webhook, name)));
  if (webhook.service) return ["the service ", code("service")];
  if (keyIn(webhook, "key")) return ["the key ", code("key")];
  return keyIn(webhook, "prefix") ? ["keys with the prefix ", code("prefix")] : "all keys";
}

const stateOf = ({ state, error, since, gone, retry }) => [
  badge(state, COLOURS[state]),
  error && below(clipped(maskedText(error)), ", since ", when(since)),
  gone && below("The target says that it is gone for good."),
  retry && below("The target asks for a pause until ", when(retry), "."),
];

const behindOf = ({ behind }) => counted(behind, "revision");

const resultOf = ({ accepted, status, error }) =>
  accepted
    ? [badge("accepted", "good"), below(`status ${status}`)]
    : [badge("failed", "bad"), below(inLine(maskedText(error)))];

/**
 * Returns the buttons of a webhook. They need no rights check: the node sends only webhooks that the user may change.
 */
function buttonsOf({ id, state }, changed) {
  const path = `/webhooks/${encodeURIComponent(id)}`;
  const setPaused = (paused) => async () => {
    if (await attempt(() => change("PATCH", path, { paused }))) changed();
  };
  const test = () =>
    attempt(async () => {
      const { accepted, error } = await change(
        "POST",
        `${path}/test`,
        undefined,
        {},
        { readOnly: true },
      );
      const text = accepted
        ? "The target accepted the test."
        : `The test failed: ${maskedText(error)}`;
      notify(text, { failed: !accepted });
    });
  const remove = () =>
    confirmChange("delete-webhook", async () => {
      const { url, behind, etag } = await read(path);
      return {
        title: "Delete this webhook",
        text: ["No more changes are sent to ", h("code", null, () => inLine(maskedUrl(url))), "."],
        details:
          behind > 0 &&
          h(
            "p",
            null,
            `It is behind by ${behindOf({ behind })}, whose changes it will never send.`,
          ),
        action: "Delete",
        danger: true,
        etag,
        apply: (write) => write("DELETE", path).then(() => go(linkTo("webhooks"))),
      };
    });
  const paused = state === "paused";
  return [
    changeButton(true, { key: "test", onclick: test }, "Send a test"),
    changeButton(state === "failing", { key: "retry", onclick: setPaused(false) }, "Retry now"),
    changeButton(true, { key: "pause", onclick: setPaused(!paused) }, paused ? "Resume" : "Pause"),
    changeButton(true, { key: "delete", class: "danger", onclick: remove }, "Delete"),
  ];
}

/** @type {import("./tab_view.js").Page & {parameter: string}} */
const WEBHOOK = {
  parameter: "id",
  head: (listing) => backTo(linkTo(listing.path), "All webhooks"),
  read: (listing) => read(`/webhooks/${listing.query("id").id}`),
  draw: (webhook, listing) => [
    h(
      "div",
      { class: "heading" },
      h("h2", null, inLine(maskedUrl(webhook.url))),
      h("div", { class: "actions" }, buttonsOf(webhook, listing.load)),
    ),
    properties([
      ["State", stateOf(webhook)],
      ["Changes of", scopeOf(webhook)],
      ["Owner", inLine(webhook.owner ?? "")],
      ["Delivered up to", `revision ${webhook.revision}`],
      ["Behind by", behindOf(webhook)],
      ["Id", h("code", null, inLine(webhook.id))],
    ]),
    part(
      "Last deliveries",
      webhook.deliveries.length > 0
        ? table("Last deliveries", webhook.deliveries, (_, index) => index, [
            { title: "Time", cell: ({ time }) => when(time), kind: "short" },
            { title: "Result", cell: resultOf },
            { title: "Revision", cell: ({ revision }) => revision, kind: "number" },
            { title: "Attempts", cell: ({ attempts }) => number(attempts), kind: "number" },
            { title: "Duration", cell: (each) => `${number(each.duration_ms)} ms`, kind: "number" },
          ])
        : nothing("Nothing was sent yet."),
    ),
  ],
};

const linkOf = ({ id, url }) =>
  h("a", { href: linkTo("webhooks", { id: encodeURIComponent(id) }) }, clipped(maskedUrl(url)));

/** @type {import("./tab_view.js").Tab} */
const WEBHOOKS = {
  name: "",
  title: "Webhooks",
  item: WEBHOOK,
  read: () => read("/webhooks"),
  draw: ({ webhooks }) =>
    webhooks.length > 0
      ? table("Webhooks", webhooks, ({ id }) => id, [
          { title: "Target", cell: (each) => [linkOf(each), below(scopeOf(each))] },
          { title: "State", cell: stateOf },
          { title: "Behind by", cell: behindOf, kind: "number" },
          { title: "Owner", cell: ({ owner }) => inLine(owner ?? "") },
          {
            title: "Last request",
            cell: ({ deliveries: [last] }) => last && ago(last.time),
            kind: "short",
          },
        ])
      : nothing(
          "You have no webhooks. One sends changes of keys to a URL; add it with ",
          h("code", null, "coordctl webhook add"),
          ".",
        ),
};

export class WebhooksView extends TabView {
  /** @param {HTMLElement} main */
  constructor(main) {
    super(main, [WEBHOOKS]);
  }
}
