/** The buttons that drain an instance, start or end its maintenance, and remove it. */

import { caution, confirmChange } from "../confirm.js";
import { changeButton } from "../controls.js";
import { attempt, notify, showDialog } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { maskedText } from "../lib/secrets.js";
import { below, clipped } from "../lib/table.js";
import { inLine } from "../lib/text.js";
import { linkTo } from "../routes.js";
import { change, read } from "../server/api.js";
import { serviceName } from "../server/service_names.js";
import { endpointOf, isTakenOut, stateBadge, stateOf } from "./wording.js";

export const REASON = { name: "reason", label: "Reason, for others", placeholder: "optional" };

export const BEFORE_FORMAT_6 =
  "Decisions don't last longer until the cluster has switched to format 6.";

/** How long the drain or maintenance of an instance lasts, for each answer of the node. */
const LASTS = {
  always: "That lasts until you resume it, also through restarts.",
  place:
    "That lasts until you resume it, also through restarts with the same address and port. It covers all instances there whose ids are generated.",
  process: "That lasts until you resume it, or a new process takes its place.",
  report: `That lasts until you resume it, but may end when its program restarts or reports its state. ${BEFORE_FORMAT_6}`,
};

/** Returns the path of an instance in the API. */
export const instancePath = (service, id) =>
  `/services/${encodeURIComponent(service)}/${encodeURIComponent(id)}`;

const explainRefusal = (id, refusal, machine) =>
  showDialog(`${id} can't be resumed`, (close) => [
    h("p", { class: "fault" }, inLine(refusal)),
    h(
      "footer",
      null,
      machine &&
        h(
          "a",
          {
            href: linkTo("machines", { machine: encodeURIComponent(machine) }),
            onclick: () => close(),
          },
          "Open its machine",
        ),
      h("button", { type: "button", autofocus: true, onclick: () => close() }, "OK"),
    ),
  ]);

/** Returns the warning that these services would lose their last healthy instance, if there are any. */
export const warnOfLast = (services) =>
  services.length > 0 &&
  caution(
    "This takes away the last healthy instance of ",
    h("b", null, clipped(services.map(serviceName).join(", "), 300)),
    ", so calls may fail.",
  );

/**
 * Returns the buttons for an instance.
 *
 * @param {string} service
 * @param {any} instance
 * @param {() => unknown} changed
 */
export function instanceButtons(service, instance, changed) {
  const { id } = instance;
  const path = instancePath(service, id);
  const setState = (write, state, reason) =>
    write("POST", `${path}/state`, { state, reason }).then(changed);
  const confirmInstance = (name, preview) =>
    confirmChange(name, async () => {
      const found = await read(path);
      const { instance: now, last_healthy: last, etag } = found;
      if (now.state === "removed") throw new Error(`${id} has been removed meanwhile.`);
      const details = [
        h("div", null, endpointOf(now), " ", stateOf(now)),
        last && warnOfLast([service]),
      ];
      return { details, danger: last, etag, ...preview(found) };
    });
  const drain = () =>
    confirmInstance("drain-instance", (found) => ({
      title: `Drain ${id}`,
      text: `It finishes its current work and gets no new work. ${LASTS[found.drain_lasts]}`,
      action: "Drain",
      fields: [REASON],
      apply: (write, { reason }) => setState(write, "draining", reason),
    }));
  const maintain = () =>
    confirmInstance("maintain-instance", (found) => ({
      title: `Put ${id} into maintenance`,
      text: `It gets no work. ${LASTS[found.maintenance_lasts]}`,
      action: "Start maintenance",
      fields: [REASON],
      apply: (write, { reason }) => setState(write, "maintenance", reason),
    }));
  const sendResume = async (write, { instance: now, resumed }) => {
    await write("POST", `${path}/state`, { state: "up", ends: [now.state] });
    await changed();
    if (!resumed.healthy) notify(`${id} is resumed, but gets no calls: it is ${resumed.state}.`);
  };
  const askToResume = () =>
    confirmInstance("resume-instance", (found) => {
      const { resumed } = found;
      if (!resumed) throw new Error(`${id} has been resumed meanwhile.`);
      if (resumed.refusal) throw new Error(resumed.refusal);
      return {
        title: `Resume ${id}`,
        text: [
          "It will be ",
          stateBadge(resumed.state),
          resumed.healthy ? ", and get calls." : ", and get no calls yet.",
          resumed.note && below(() => clipped(maskedText(resumed.note))),
        ],
        action: "Resume",
        apply: (write) => sendResume(write, found),
      };
    });
  // Only a resumption that sends calls to the instance needs a confirmation.
  const resume = async () => {
    const found = await read(path);
    const { resumed, machine, etag } = found;
    if (resumed?.refusal) return explainRefusal(id, resumed.refusal, machine);
    if (!resumed || resumed.healthy) return askToResume();
    const headers = { "If-Match": `"${etag}"` };
    return sendResume((method, to, body) => change(method, to, body, {}, { headers }), found);
  };
  const remove = () =>
    confirmInstance("remove-instance", () => ({
      title: `Remove ${id}`,
      text: "Callers no longer find it. If its program still runs, it may register again; to take it out of service, drain it.",
      action: "Remove",
      danger: true,
      async apply(write) {
        await write("DELETE", path);
        await changed();
        notify(`${id} is removed.`);
      },
    }));
  const button = (allowed, label, onclick, kind = "") =>
    changeButton(
      allowed,
      { class: `small ${kind}`, "aria-label": `${label} ${id}`, onclick },
      label,
    );
  const { may_set_state: maySet, may_remove: mayRemove } = instance;
  return [
    isTakenOut(instance)
      ? button(maySet && !instance.stopping, "Resume", () => attempt(resume))
      : [button(maySet, "Drain", drain), button(maySet, "Maintenance", maintain)],
    button(mayRemove, "Remove", remove, "danger"),
  ];
}
