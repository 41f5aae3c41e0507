/** The page of one machine, which lists its instances and can drain them all. */

import { confirmChange } from "../confirm.js";
import { changeButton } from "../controls.js";
import { attempt, notify, showDialog } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { below, clipped, table } from "../lib/table.js";
import { counted, inLine } from "../lib/text.js";
import { go, linkTo } from "../routes.js";
import { change, read } from "../server/api.js";
import { serviceName } from "../server/service_names.js";
import { backTo, nothing } from "../views/listing.js";
import { PAGE } from "../views/overview.js";
import { BEFORE_FORMAT_6, instanceButtons, REASON, warnOfLast } from "./actions.js";
import { serviceLink } from "./table.js";
import { endpointOf, interfaceName, stateOf } from "./wording.js";

/** How long the drain of a machine lasts, for each answer of the node. */
const LASTS = {
  always:
    " That lasts until you undrain the machine, also through restarts, and covers instances that start there later.",
  process:
    " That covers only the processes that run now. A lasting drain needs the right to read all services, and to write below /services/_machines/.",
  report: ` That covers only the processes that run now, and may end when one reports its state. ${BEFORE_FORMAT_6}`,
};

const pathOf = (machine) => `/machines/${encodeURIComponent(machine)}`;
const keyOf = ({ service, id }) => `${service}/${id}`;

/** Sends a drain or undrain request, and tells the user the outcome. */
async function send(write, machine, action, fields, changed) {
  // The page has already told the user that it covers only the services that the user may see.
  const wanted = { ...fields, visible_only: machine.partial };
  const { instances, error } = await write(
    "POST",
    `${pathOf(machine.address)}/${action}`,
    wanted,
  ).catch((failure) => {
    if (!failure.problem.instances) throw failure;
    return failure.problem;
  });
  // Without its drain, a machine that has no instances is no longer listed.
  if (action === "undrain" && !instances.length) go(linkTo("machines"));
  else await changed();
  const having = (outcome) => instances.filter((each) => each.outcome === outcome);
  if (error) {
    showFailures(`Not everything was ${action}ed`, error, having("failed"));
  } else {
    const count = having("changed").length;
    const done = count
      ? `${counted(count, "instance")} on ${machine.address} ${action}ed.`
      : `${machine.address} is ${action}ed. No instance has changed.`;
    const rest = machine.partial ? " Services that you may not see are unchanged." : "";
    notify(done + rest);
  }
}

const showFailures = (title, error, failed) =>
  showDialog(
    title,
    (close) => [
      h(
        "div",
        { class: "stack" },
        h("p", { class: "fault" }, inLine(error)),
        table("Unchanged instances", failed, keyOf, [
          {
            title: "Instance",
            cell: ({ id, service }) => [clipped(id), below(inLine(serviceName(service)))],
          },
          { title: "Reason", cell: (each) => clipped(each.error, 300) },
        ]),
      ),
      h(
        "footer",
        null,
        h("button", { type: "button", autofocus: true, onclick: () => close() }, "OK"),
      ),
    ],
    { wide: true },
  );

function buttons(machine, changed) {
  const { address, in_service: inService, drained, may_drain: allowed } = machine;
  const drain = () =>
    confirmChange("drain-machine", async () => {
      const now = await read(pathOf(address), { limit: 1 });
      return {
        title: `Drain ${address}`,
        text: [
          `Sets ${now.may_drain_all ? "" : "up to "}${counted(now.in_service, "instance")} to draining: current work is finished, and callers send no more.`,
          LASTS[now.drain_lasts],
          !now.may_drain_all &&
            " You may not drain all of them, and will be told which ones remain.",
          now.partial && " Services that you may not see are left as they are.",
        ],
        details: warnOfLast(now.last_healthy_of),
        fields: [REASON],
        action: "Drain",
        danger: now.last_healthy_of.length > 0,
        etag: now.etag,
        apply: (write, values) => send(write, now, "drain", values, changed),
      };
    });
  const undrain = () => attempt(() => send(change, machine, "undrain", {}, changed));
  return [
    changeButton(
      allowed && (drained > 0 || machine.stays_drained),
      { key: "undrain", onclick: undrain },
      "Undrain machine",
    ),
    changeButton(
      allowed && (inService > 0 || (machine.drain_lasts === "always" && !machine.stays_drained)),
      { key: "drain", onclick: drain },
      "Drain machine",
    ),
  ];
}

/** @type {import("../views/tab_view.js").Page & {parameter: string}} */
export const MACHINE = {
  parameter: "machine",
  head: (listing) => backTo(linkTo(listing.path), "All machines"),
  read: (listing) =>
    read(pathOf(listing.text("machine")), {
      ...listing.query(),
      limit: PAGE,
      attention_first: true,
    }),
  draw: (machine, listing) => [
    h(
      "div",
      { key: "heading", class: "heading" },
      h(
        "div",
        null,
        h("h2", null, inLine(machine.address)),
        h(
          "p",
          { class: "quiet" },
          machine.names.map((name) => [clipped(name), " · "]),
          counted(machine.count, "instance"),
          machine.partial && " of the services that you may see",
        ),
      ),
      h("div", { class: "actions" }, buttons(machine, listing.load)),
    ),
    machine.stays_drained &&
      h(
        "p",
        { key: "drained", class: "caution" },
        "This machine is drained. Instances that start here get no calls until it is undrained.",
      ),
    machine.instances.length > 0
      ? table("Instances", machine.instances, keyOf, [
          {
            title: "Service",
            cell: ({ service }) => serviceLink(service),
          },
          {
            title: "Instance",
            cell: (each) => [
              h(
                "a",
                {
                  href: linkTo(`services/${each.service}`, {
                    instance: encodeURIComponent(each.id),
                  }),
                },
                clipped(each.id),
              ),
              below(endpointOf(each)),
            ],
          },
          { title: "State", cell: (each) => stateOf(each) },
          { title: "Version", cell: (each) => each.version },
          { title: "Interface", cell: (each) => interfaceName(each.interface) },
          {
            title: "Actions",
            cell: (each) => instanceButtons(each.service, each, listing.load),
            kind: "buttons",
          },
        ])
      : nothing(machine.count ? "No more instances." : "It has no instances at the moment."),
    listing.pager(machine.next),
  ],
};
