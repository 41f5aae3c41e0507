/** The tab that asks the node whether a user has access to a key, prefix, service or channel. */

import { h } from "../lib/dom.js";
import { badge } from "../lib/table.js";
import { inLine } from "../lib/text.js";
import { account, isRoot } from "../server/account.js";
import { read } from "../server/api.js";
import { nothing } from "../views/listing.js";

const ACCESS = { read: "read", write: "write", "read-write": "read and write" };

/** The kinds of resource that can be checked. The request sends `prefix` and the resource's name in `parameter`. */
const KINDS = {
  key: { text: "the key", parameter: "key", example: "/shop/colour" },
  prefix: { text: "all keys with the prefix", parameter: "prefix", example: "/config/orders/" },
  service: { text: "the service", parameter: "service", example: "web" },
  channel: { text: "the channel", parameter: "key", prefix: "/channels/", example: "news" },
};

/** @param {import("../views/listing.js").Listing} listing */
const questionOf = (listing) => ({
  user: isRoot() ? listing.text("user") : (account.value?.user ?? ""),
  access: listing.text("access") || "read",
  kind: Object.hasOwn(KINDS, listing.text("kind")) ? KINDS[listing.text("kind")] : KINDS.key,
  name: listing.text("name"),
});

/** @type {import("../views/tab_view.js").Tab} */
export const CHECK = {
  name: "check",
  title: "Check access",
  head(listing) {
    const { user, kind, name } = questionOf(listing);
    const field = (label, parameter, value, properties) =>
      h("input", {
        "aria-label": label,
        value,
        autocapitalize: "none",
        spellcheck: "false",
        oninput: (event) => listing.set({ [parameter]: event.target.value }),
        ...properties,
      });
    const kinds = Object.entries(KINDS).map(([value, { text }]) => [value, text]);
    return h(
      "div",
      { class: "toolbar" },
      "May",
      isRoot() ? field("User", "user", user, { placeholder: "user" }) : h("b", null, inLine(user)),
      listing.choice("Access", "access", Object.entries(ACCESS)),
      listing.choice("Kind", "kind", /** @type {[string, string][]} */ (kinds)),
      field("Name", "name", name, { class: "code", placeholder: kind.example }),
    );
  },
  async read(listing) {
    const question = questionOf(listing);
    const { user, access, kind, name } = question;
    if (!user || !(name || kind === KINDS.prefix)) return {};
    const verdict = await read("/explain", {
      user: encodeURIComponent(user),
      access: encodeURIComponent(access),
      [kind.parameter]: encodeURIComponent((kind.prefix ?? "") + name),
    });
    return { question, verdict };
  },
  draw({ question, verdict }) {
    if (!verdict) return nothing("Complete the question, and the node answers it.");
    // Repeat the question in the answer, because the user may already have typed another question.
    const { user, access, kind, name } = question;
    const { allowed, reason } = verdict;
    return h(
      "div",
      { class: "verdict", role: "status" },
      badge(allowed ? "Yes" : "No", allowed ? "good" : "bad"),
      h(
        "p",
        null,
        h("b", null, inLine(user)),
        ` may ${allowed ? "" : "not "}${ACCESS[access]} `,
        name ? [`${kind.text} `, h("code", null, inLine(name))] : "all keys",
        ".",
      ),
      h("p", { class: "quiet" }, "Reason: ", inLine(reason), "."),
    );
  },
};
