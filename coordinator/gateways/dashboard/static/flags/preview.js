/** The dialogs that change a flag. Each shows who would get what, and returns whether the change was made. */

import { caution, confirmChange } from "../confirm.js";
import { notify } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { stringify } from "../lib/json.js";
import { keyFromText, keyToUrl } from "../lib/keys.js";
import { ago, inLine } from "../lib/text.js";
import { read, send, urlOf } from "../server/api.js";
import { sentenceOf, showGroups } from "./groups.js";
import { pathOf } from "./list.js";
import { ruleDrafts } from "./rule_editor.js";

/** The maximum number of variants that the dialog for switching off lists. */
const VARIANTS_NAMED = 10;

export const isDisabled = (flag) => flag.state === "DISABLED";

/** Returns whether a percentage would remove the scheduled steps of a rollout. */
export const stopsSchedule = (rollout, percent) =>
  rollout?.steps?.length > 0 && (percent < rollout.percent || percent === 0);

/** Calls `confirmChange` with the preview that `describe` returns for the current flag. */
const confirmFlag = (name, key, describe, failed) =>
  confirmChange(
    name,
    async () => {
      const flag = await read(pathOf(key));
      return { etag: flag.revision, ...(await describe(flag)) };
    },
    failed,
  );

/**
 * Returns which users would get which variant after `changes`, and after the node has set the percentage of `rollout`.
 * Throws if the node would refuse that.
 * @param {{variant: string, percent: number}} [rollout]
 */
async function groupsWith(flag, changes, rollout) {
  const url = urlOf("/check/flag", {
    key: keyToUrl(keyFromText(flag.key)),
    percent: rollout?.percent,
    variant: rollout && encodeURIComponent(rollout.variant),
  });
  const body = stringify({ ...flag.definition, targeting: flag.rule, ...changes });
  const reply = await send(url, { method: "POST", body, readOnly: true });
  const { fault, groups = [] } = await reply.json();
  if (fault) throw new Error(fault);
  return groups;
}

function showEffect(flag, groups) {
  let when = isDisabled(flag) ? "Once the flag is enabled:" : "Within milliseconds:";
  if (flag.switched_off) when = "Once the flag is switched on:";
  return [h("p", null, when), showGroups(groups)];
}

/** Shows what users get now, and that they will all get one variant. Null stands for each program's default. */
const showForAll = ({ gets }, variant) => [
  gets && h("p", null, "Users now get: ", h("b", null, inLine(gets)), "."),
  variant !== undefined && showEffect({}, [{ shares: [{ variant, percent: 100 }] }]),
];

async function moveSwitch(write, key, position, query) {
  const { gets } = await write("POST", `${pathOf(key)}/${position}`, undefined, query);
  notify(inLine(`Users of ${key} get: ${gets}.`));
}

const patching = (key, fields, notice) => (write) =>
  write("PATCH", pathOf(key), fields).then(() => notify(notice));

export const canSwitchOn = (flag) => flag.default_if_on !== undefined;

export const switchOn = (key) =>
  confirmFlag("switch-on", key, async (flag) => {
    if (!canSwitchOn(flag)) throw new Error(`${key} is no longer switched off.`);
    return {
      title: `Switch ${key} on?`,
      details: showEffect({}, await groupsWith(flag, { defaultVariant: flag.default_if_on })),
      action: "Switch on",
      apply: (write) => moveSwitch(write, key, "on"),
    };
  });

export const switchOff = (key) =>
  confirmFlag("switch-off", key, (flag) => {
    const { off_variant: off, definition, rollout } = flag;
    const names = Object.keys(definition.variants);
    const more = names.length > VARIANTS_NAMED ? ` and ${names.length - VARIANTS_NAMED} more` : "";
    const label = `Variant (${names.slice(0, VARIANTS_NAMED).join(", ")}${more})`;
    return {
      title: `Switch ${key} off?`,
      text: [
        !off && "Within milliseconds, everybody gets the variant that you name. ",
        "The rule and the percentage are kept.",
        rollout?.steps?.length > 0 && " The scheduled steps are removed.",
      ],
      details: showForAll(flag, off),
      fields: off ? [] : [{ name: "variant", label, value: definition.defaultVariant, code: true }],
      action: "Switch off",
      danger: true,
      apply: (write, { variant }) =>
        moveSwitch(write, key, "off", { variant: variant && encodeURIComponent(variant) }),
    };
  });

export const enable = (key) =>
  confirmFlag("enable-flag", key, (flag) => ({
    title: `Enable ${key}?`,
    details: showEffect({}, flag.groups),
    action: "Enable",
    apply: patching(key, { state: "ENABLED" }, `${key} is enabled.`),
  }));

const OWN_DEFAULT = "Each program then uses the default in its own code, which need not be off.";

export const disable = (key) =>
  confirmFlag("disable-flag", key, (flag) => ({
    title: `Disable ${key}?`,
    text: OWN_DEFAULT,
    details: showForAll(flag, null),
    action: "Disable",
    danger: true,
    apply: patching(key, { state: "DISABLED" }, `${key} is disabled.`),
  }));

export const deleteFlag = (key) =>
  confirmFlag("delete-flag", key, (flag) => ({
    title: `Delete ${key}?`,
    text: OWN_DEFAULT,
    details: [
      flag.evaluated && caution("A program last used it ", ago(flag.evaluated), "."),
      showForAll(flag, null),
    ],
    action: "Delete",
    danger: true,
    apply: (write) =>
      write("DELETE", pathOf(key)).then(() => {
        ruleDrafts.delete(key);
        notify(`${key} is deleted.`);
      }),
  }));

/** `chosen` is the variant that the user has named. It is needed for a flag without a `rollout_variant`. */
export const setRollout = (key, percent, chosen) =>
  confirmFlag("set-rollout", key, async (flag) => {
    const rollout = { variant: chosen || flag.rollout_variant, percent };
    if (!rollout.variant) throw new Error("First choose the variant to roll out.");
    const groups = await groupsWith(flag, {}, rollout);
    const waits = isDisabled(flag) || flag.switched_off;
    return {
      title: `Set the rollout of ${rollout.variant} to ${percent}\u00a0%?`,
      text: [
        `Users now get: ${flag.gets}.`,
        flag.targeted && " The rollout only reaches users to whom the rule gives no variant.",
      ],
      details: [
        flag.rollout?.stopped && caution("It was stopped: ", inLine(flag.rollout.stopped)),
        stopsSchedule(flag.rollout, percent) &&
          caution("This stops the schedule: all its steps are removed."),
        showEffect(flag, groups),
      ],
      action: "Change",
      apply: patching(key, { rollout }, waits ? "The rollout is changed." : sentenceOf(groups)),
    };
  });

/**
 * Asks for confirmation and replaces the rule. `base` is the rule at the time when the user began to edit. Errors are
 * thrown, so that the editor can show them.
 */
export function setRule(key, rule, base) {
  const describe = async (flag) => {
    const { rule: before = null } = flag;
    return {
      title: "Change the rule?",
      details: [
        stringify(before) !== stringify(base) && [
          caution("Somebody has changed the rule meanwhile. This replaces that change:"),
          showGroups(await groupsWith(flag, {})),
        ],
        showEffect(flag, await groupsWith(flag, { targeting: rule })),
      ],
      action: "Change",
      apply: patching(key, { targeting: replacement(before, rule) }, "The rule is changed."),
    };
  };
  return confirmFlag("set-rule", key, describe, (error) => {
    throw error;
  });
}

/**
 * Returns the JSON Merge Patch that replaces one rule with another.
 *
 * Such a patch merges objects but replaces lists, so the old operator is set to null and the arguments form a list.
 */
function replacement(before, rule) {
  const [[operator, given] = []] = Object.entries(rule ?? {});
  if (operator === undefined) return null;
  const removed = Object.fromEntries(Object.keys(before ?? {}).map((name) => [name, null]));
  return { ...removed, [operator]: Array.isArray(given) ? given : [given] };
}
