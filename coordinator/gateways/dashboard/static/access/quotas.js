/** Quotas with what is used of them, and what each user holds. */

import { changeButton } from "../controls.js";
import { ask, attempt } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { keyFromText, keyIn, keyToUrl, textOfKey } from "../lib/keys.js";
import { badge, below, part, table } from "../lib/table.js";
import { inLine, number, showKey, size } from "../lib/text.js";
import { isRoot } from "../server/account.js";
import { change, read } from "../server/api.js";
import { secondary } from "../server/secondary.js";
import { filters, nothing } from "../views/listing.js";

const ROWS_MAX = 100;

/** The limits of each kind of quota. */
const LIMITS = {
  prefix: { keys: "Keys", size_bytes: "Size in bytes" },
  user: {
    sessions: "Sessions",
    watches: "Watches on each node",
    writes_per_s: "Writes per second through each node",
  },
};

const kindOf = (quota) => ("user" in quota ? "user" : "prefix");
/** Returns the prefix or the user, as a key. */
const nameOf = (quota) => keyIn(quota, kindOf(quota));
const textOf = (quota) => textOfKey(nameOf(quota)) ?? keyToUrl(nameOf(quota));

/** Asks for the limits of a quota, and sets them. Without `quota`: of a new one. */
async function edit(kind, quota, changed) {
  const subject = { name: "name", label: kind === "user" ? "User" : "Prefix", code: true };
  const limits = Object.entries(LIMITS[kind]).map(([name, label]) => ({
    name,
    label,
    value: String(quota?.limits[name] ?? ""),
    placeholder: "no limit",
  }));
  const answer = await ask(
    quota ? `Quota of ${textOf(quota)}` : `Quota for a ${kind}`,
    "Requests that would exceed a limit are refused. Nothing is deleted.",
    "Save",
    { fields: quota ? limits : [subject, ...limits] },
  );
  if (!answer) return;
  await attempt(async () => {
    const amounts = {};
    for (const { name, label } of limits) {
      const text = answer[name].trim();
      if (!/^\d{0,15}$/.test(text)) throw new Error(`${label}: "${text}" is no whole number.`);
      if (text) amounts[name] = Number(text);
    }
    const name = quota ? nameOf(quota) : keyFromText(answer.name);
    await change("PUT", "/quotas", amounts, { [kind]: keyToUrl(name) });
    changed();
  });
}

async function remove(quota, changed) {
  const title = `Delete the quota of ${textOf(quota)}`;
  if (!(await ask(title, "Only fair shares limit it then.", "Delete", { danger: true }))) return;
  const which = { [kindOf(quota)]: keyToUrl(nameOf(quota)) };
  if (await attempt(() => change("DELETE", "/quotas", undefined, which))) changed();
}

function amountOf({ limits, used }, name, show = number) {
  if (!(name in limits)) return null;
  if (!(name in used)) return show(limits[name]);
  const full = used[name] >= limits[name];
  return [`${show(used[name])} of ${show(limits[name])}`, full && [" ", badge("full", "bad")]];
}

function quotasOf(quotas, changed) {
  const button = (quota, label, onclick, kind = "") =>
    changeButton(
      isRoot(),
      { class: `small ${kind}`, "aria-label": `${label} the quota of ${textOf(quota)}`, onclick },
      label,
    );
  const amount = (title, name, show) => ({
    title,
    cell: (quota) => amountOf(quota, name, show),
    kind: /** @type {const} */ ("number"),
  });
  return table("Quotas", quotas, (quota) => `${kindOf(quota)} ${nameOf(quota)}`, [
    { title: "For", cell: (quota) => [showKey(nameOf(quota)), below(kindOf(quota))] },
    amount("Keys", "keys"),
    amount("Size", "size_bytes", size),
    amount("Sessions", "sessions"),
    amount("Watches on this node", "watches"),
    amount("Writes/s", "writes_per_s"),
    {
      title: "Actions",
      cell: (quota) => [
        button(quota, "Edit", () => edit(kindOf(quota), quota, changed)),
        button(quota, "Delete", () => remove(quota, changed), "danger"),
      ],
      kind: "buttons",
    },
  ]);
}

function usageOf(users) {
  const count = (title, name, show = number) => ({
    title,
    cell: (usage) => show(usage[name]),
    kind: /** @type {const} */ ("number"),
  });
  return table("Usage", users, ({ user }) => user, [
    { title: "User", cell: ({ user }) => (user ? inLine(user) : "without a login") },
    count("Keys", "keys"),
    count("Space", "space_bytes", size),
    count("Sessions", "sessions"),
    count("Watches", "watches"),
    count("Connections", "connections"),
    count("Writes", "writes"),
  ]);
}

/** Returns the first of the rows that match the filter. */
function matching(rows, text, search, draw, empty) {
  const found = rows.filter((row) => text(row).toLowerCase().includes(search.toLowerCase()));
  if (!found.length) return nothing(rows.length ? "Nothing has such a name." : empty);
  return [
    draw(found.slice(0, ROWS_MAX)),
    found.length > ROWS_MAX &&
      h(
        "p",
        { class: "quiet" },
        `${ROWS_MAX} of ${number(found.length)}; the filter finds the others.`,
      ),
  ];
}

/** @type {import("../views/tab_view.js").Tab} */
export const QUOTAS = {
  name: "quotas",
  title: "Quotas",
  head: (listing) =>
    filters(
      listing.search("Prefix or user"),
      Object.keys(LIMITS).map((kind) =>
        changeButton(
          isRoot(),
          { onclick: () => edit(kind, null, listing.load) },
          `Limit a ${kind}`,
        ),
      ),
    ),
  read: async () => ({
    ...(await read("/quotas")),
    ...(await secondary("The usage", read("/usage"))),
  }),
  draw({ quotas, users }, listing) {
    const search = listing.text("search");
    return [
      matching(quotas, textOf, search, (rows) => quotasOf(rows, listing.load), "No quotas."),
      users &&
        part(
          "Usage",
          matching(users, ({ user }) => user, search, usageOf, "Nothing is used."),
          h(
            "p",
            { class: "quiet" },
            "Watches, connections and writes are those of this node, the writes since it started.",
          ),
        ),
    ];
  },
};
