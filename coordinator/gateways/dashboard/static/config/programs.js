/** The running programs of an application, and which version of its configuration each one has. */

import { h } from "../lib/dom.js";
import { badge, below, table } from "../lib/table.js";
import { ago, counted, inLine, number } from "../lib/text.js";
import { mayReadAll, mayReadSome } from "../server/account.js";
import { read } from "../server/api.js";
import { secondary } from "../server/secondary.js";
import { nameInKeys, pathOf } from "./names.js";

const ROWS_MAX = 200;

/**
 * @typedef {object} Reports
 * @property {any[] | null} programs null if the user may not read them
 * @property {any[]} faults
 * @property {Record<string, {using: number, refusing: number}>} uses the numbers of programs, by a document's key
 * @property {string} [missing] why the request failed
 */

/**
 * Returns what the programs of an application report, as far as the user may read it.
 *
 * @param {string} application
 * @param {string} tab The tab that shows the reports.
 * @returns {Promise<Reports>}
 */
export function readReports(application, tab) {
  const unknown = { programs: null, faults: [], uses: {} };
  return secondary("The reports of programs", askForReports(application, tab), unknown);
}

async function askForReports(application, tab) {
  const name = nameInKeys(application);
  const ask = async (kind) =>
    mayReadAll(`/system/config/${kind}/${name}/`)
      ? (await read(`${pathOf(application)}/${kind}`))[kind]
      : null;
  return {
    faults: (await ask("faults")) ?? [],
    programs: tab === "programs" && mayReadAll(`/config/${name}/`) ? await ask("programs") : null,
    uses:
      tab === "documents" && mayReadSome(`/config/${name}/`)
        ? (await read(`${pathOf(application)}/use`)).documents
        : {},
  };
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
