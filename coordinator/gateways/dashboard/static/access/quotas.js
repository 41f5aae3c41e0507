/** The tab that shows the quotas with their usage, and the resources that each user holds. */

import { confirmChange } from "../confirm.js";
import { changeButton } from "../controls.js";
import { h, shows } from "../lib/dom.js";
import { numberIn } from "../lib/json.js";
import { keyFromText, keyIn, keyToUrl, textOfKey } from "../lib/keys.js";
import { badge, below, part, table } from "../lib/table.js";
import { inLine, number, showKey, size } from "../lib/text.js";
import { isRoot } from "../server/account.js";
import { read } from "../server/api.js";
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
/** Returns the prefix or user that a quota applies to, as a byte string (see lib/keys.js). */
const nameOf = (quota) => keyIn(quota, kindOf(quota));
const textOf = (quota) => textOfKey(nameOf(quota)) ?? keyToUrl(nameOf(quota));

const readQuota = async (kind, name) =>
  (await read("/quotas")).quotas.find((each) => kindOf(each) === kind && nameOf(each) === name);

const showLimits = (quota) =>
  h(
    "p",
    null,
    "Its limits are now: ",
    Object.entries(quota.limits)
      .map(([name, amount]) => `${LIMITS[kindOf(quota)][name]} ${number(amount)}`)
      .join("; "),
    ".",
  );

/** Asks for the limits of a quota, and sets them. If `subject` is null, it also asks for the prefix or user. */
const edit = (kind, subject, changed) =>
  confirmChange("set-quota", async () => {
    const quota = subject && (await readQuota(kind, subject));
    const label = kind === "user" ? "User" : "Prefix";
    const naming = { name: "name", label, value: textOfKey(subject ?? "") ?? "", code: true };
    const limits = Object.entries(LIMITS[kind]).map(([name, label]) => ({
      name,
      label,
      value: String(quota?.limits[name] ?? ""),
      placeholder: "no limit",
    }));
    return {
      title: quota ? `Quota of ${textOf(quota)}` : `Quota for a ${kind}`,
      text: "Requests that would exceed a limit are refused. Nothing is deleted.",
      details: quota && showLimits(quota),
      fields: quota ? limits : [naming, ...limits],
      action: "Save",
      etag: quota ? quota.etag : 0,
      async apply(write, values) {
        const amounts = {};
        for (const { name, label } of limits) {
          const text = values[name].trim();
          if (!/^\d{0,20}$/.test(text)) throw new Error(`${label}: "${text}" is no whole number.`);
          if (text) amounts[name] = numberIn(text);
        }
        // Remember the typed name, so that the next preview shows its quota if one already exists.
        if (!quota) subject = keyFromText(values.name);
        await write("PUT", "/quotas", amounts, { [kind]: keyToUrl(subject) });
        changed();
      },
    };
  });

const remove = (kind, subject, changed) =>
  confirmChange("delete-quota", async () => {
    const quota = await readQuota(kind, subject);
    if (!quota) throw new Error("The quota has been deleted meanwhile.");
    return {
      title: `Delete the quota of ${textOf(quota)}`,
      text: "Fair shares and any other quotas still apply.",
      details: showLimits(quota),
      action: "Delete",
      danger: true,
      etag: quota.etag,
      apply: (write) =>
        write("DELETE", "/quotas", undefined, { [kind]: keyToUrl(subject) }).then(changed),
    };
  });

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
        button(quota, "Edit", () => edit(kindOf(quota), nameOf(quota), changed)),
        button(quota, "Delete", () => remove(kindOf(quota), nameOf(quota), changed), "danger"),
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

/** Draws up to `ROWS_MAX` rows that match the filter. */
function matching(rows, search, draw, empty) {
  const found = rows.filter((row) => !search || shows(draw([row]), search));
  if (!found.length) return nothing(rows.length ? "Nothing matches this filter." : empty);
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
      matching(
        quotas,
        search,
        (rows) => quotasOf(rows, listing.load),
        isRoot() ? "No quotas." : "No quotas that you may see.",
      ),
      users &&
        part(
          "Usage",
          matching(users, search, usageOf, "Nothing is used."),
          h(
            "p",
            { class: "quiet" },
            "Watches, connections and writes are those of this node, the writes since it started.",
          ),
        ),
    ];
  },
};
