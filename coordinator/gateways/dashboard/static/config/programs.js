/** The running programs of an application, and which version of its configuration each one has. */

import { h } from "../lib/dom.js";
import { badge, below, table } from "../lib/table.js";
import { ago, counted, inLine, number } from "../lib/text.js";
import { mayReadAll } from "../server/account.js";
import { read } from "../server/api.js";
import { secondary } from "../server/secondary.js";
import { keyFromText } from "../lib/keys.js";

const ROWS_MAX = 200;

/**
 * @typedef {object} Reports
 * @property {any[] | null} programs null if the user may not read them
 * @property {any[]} faults
 * @property {boolean} known whether the user may read the faults
 * @property {string} [missing] why the request failed
 */

/** Returns the name of an application in the escaped form that keys use. */
export const nameInKeys = (name) =>
  keyFromText(name.replace(/[%/@+\x00-\x1f\x7f]/g, (each) => encodeURIComponent(each)));

/**
 * Returns what the programs of an application report, as far as the user may read it.
 *
 * @param {string} application
 * @param {boolean} all If false, the programs are read only if there are faults.
 * @returns {Promise<Reports>}
 */
export function readReports(application, all) {
  const unknown = { programs: null, faults: [], known: false };
  return secondary("The reports of programs", askForReports(application, all), unknown);
}

async function askForReports(application, all) {
  const name = nameInKeys(application);
  const ask = async (kind) =>
    mayReadAll(`/system/config/${kind}/${name}/`)
      ? (await read(`/config/${encodeURIComponent(application)}/${kind}`))[kind]
      : null;
  const faults = await ask("faults");
  const wanted = (all || faults?.length) && mayReadAll(`/config/${name}/`);
  return { programs: wanted ? await ask("programs") : null, faults: faults ?? [], known: !!faults };
}

/**
 * Maps each document that programs refuse to the number of those programs.
 *
 * A fault does not name a document, so it is attributed to the program's documents that are newer than the revision
 * that the program uses. If that revision is unknown, the fault is attributed to the program's newest document.
 * @param {any[]} documents
 * @param {Reports} reports
 * @returns {Map<any, number>}
 */
export function refusals(documents, { programs, faults }) {
  const revisions = new Map(programs?.map(({ instance, revision }) => [instance, revision]));
  const changedAt = ({ revision, next }) => Math.max(revision, next?.revision ?? 0);
  const counts = new Map();
  for (const fault of faults) {
    const own = documents.filter(
      ({ profile, label }) =>
        ["default", ...fault.profiles].includes(profile) && ["main", fault.label].includes(label),
    );
    const used = revisions.get(fault.instance) ?? Math.max(...own.map(changedAt)) - 1;
    for (const each of own) {
      if (changedAt(each) > used) counts.set(each, (counts.get(each) ?? 0) + 1);
    }
  }
  return counts;
}

/**
 * @param {string} application
 * @param {Reports} reports
 */
export function showPrograms(application, { programs, faults, missing }) {
  if (!programs) {
    if (missing) return null;
    const prefix = h("code", null, inLine(`/system/config/programs/${application}/`));
    return h(
      "p",
      { class: "empty" },
      "This needs the right to read all documents, and ",
      prefix,
      ".",
    );
  }
  if (!programs.length) {
    return h(
      "p",
      { class: "empty" },
      "No running program reports a version. Those that use ",
      h("code", null, "client.config"),
      " in Python do. Spring programs appear if they register with the metadata ",
      h("code", null, "refresh"),
      ".",
    );
  }
  const refusing = new Set(faults.map((fault) => fault.instance));
  const behind = programs.filter((each) => !each.current);
  const early = programs.filter((each) => each.next.length).length;
  // List outdated programs first.
  const shown = [...behind, ...programs.filter((each) => each.current)].slice(0, ROWS_MAX);
  return [
    h(
      "p",
      null,
      h(
        "b",
        null,
        `${number(programs.length - behind.length)} of ${counted(programs.length, "program")}`,
      ),
      " up to date",
      early > 0 && `, ${number(early)} with the new version of a rollout`,
    ),
    table("Programs", shown, (_, index) => index, [
      {
        title: "Program",
        cell: ({ instance, label }) => [
          inLine(instance),
          label !== "main" && below("label ", inLine(label)),
        ],
      },
      { title: "State", cell: (program) => stateOf(program, refusing.has(program.instance)) },
      { title: "Profiles", cell: ({ profiles }) => inLine(profiles.join(", ")) },
      { title: "Revision", cell: ({ revision }) => number(revision), kind: "number" },
      { title: "Reported", cell: ({ time }) => ago(time), kind: "short" },
    ]),
    programs.length > ROWS_MAX && h("p", { class: "cut" }, `These are the first ${ROWS_MAX}.`),
  ];
}

function stateOf({ current, next, error }, refuses) {
  const names = next.map((key) => key.slice(key.lastIndexOf("/") + 1));
  return [
    current
      ? badge("up to date", "good")
      : refuses
        ? badge("refuses a change", "bad")
        : badge("behind", "warning"),
    error && below("refresh failed: ", inLine(error)),
    names.length > 0 && below("new version of ", inLine(names.join(", "))),
  ];
}
