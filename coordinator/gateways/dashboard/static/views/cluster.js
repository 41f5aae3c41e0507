/** The members of the cluster: roles, lag and load, as they change. */

import { Chart, SPAN_MS } from "../lib/chart.js";
import { h, oncePerFrame, render } from "../lib/dom.js";
import { counted, duration, inLine, inPart, number, size, when } from "../lib/text.js";
import { read, urlOf } from "../server/api.js";
import { showMissing } from "../server/secondary.js";
import { connection, loading } from "../server/connection.js";
import { Stream } from "../server/stream.js";
import { FAILED_TITLE, FailedServices } from "../services/failed.js";

const ELECTIONS_MAX = 20;
const FINDINGS_MS = 5000;
const SEVERITIES = { critical: "bad", warning: "warning", info: "" };
/** The findings leave this check out, because the panel of failed services shows its results. */
const SERVICES_CHECK = "services";
/** The stream reconnects after this much silence. A working node sends a sample each second. */
const SILENCE_MS = 8000;
/** Replaces what the node said about a member while the node doesn't respond. Another member may lead by then. */
const UNKNOWN_MEMBER = { role: "unknown", lag: null, applied: null, watches: null, uptime_s: null };

const perSecond = (value) => (value === null ? "–" : `${number(Math.round(value))}/s`);
function milliseconds(value) {
  if (value === null) return "–";
  if (value >= 1000) return `${Number((value / 1000).toPrecision(2))} s`;
  return `${value < 10 ? value.toFixed(1) : Math.round(value)} ms`;
}

/** Returns a text with its parts in backticks shown as code. */
const withCode = (text) =>
  text.split("`").map((part, index) => (index % 2 ? h("code", null, inPart(part)) : inPart(part)));

/**
 * Words an entry of the list of elections. A loss is worded from the view of `node`, because a node that is cut off
 * loses a leader that still leads the others.
 */
function describeElection({ term, leader, first }, previous, node) {
  const ofTerm = `term ${number(term)}`;
  if (!leader) {
    if (previous?.leader === node) return `${node} stopped leading in ${ofTerm}`;
    return `${node} lost contact with ${previous ? `${previous.leader}, ` : ""}the leader of ${ofTerm}`;
  }
  return [
    h("b", null, leader),
    `${previous?.term === term ? " still" : ""} leads in ${ofTerm}`,
    first && h("span", { class: "quiet" }, ` (the first leader that ${node} saw after its start)`),
  ];
}

export class ClusterView {
  /** @param {HTMLElement} main */
  constructor(main) {
    this.main = main;
    /** The findings that `coordctl doctor` also reports, or the error that prevented reading them. */
    this.diagnosis = /** @type {{checks?: string[], findings?: any[], failure?: string} | null} */ (
      null
    );
    /** @type {any[]} */
    this.addresses = [];
    this.closed = false;
    /** @type {any[]} */
    this.samples = [];
    /** @type {{time: string, term: number, leader: string, first: boolean}[]} */
    this.elections = [];
    /** Whether the node has sent its samples and elections. */
    this.started = false;
    this.failure = "";
    this.commits = new Chart(
      "Commits",
      [{ label: "commits", value: (sample) => sample.commits_per_s }],
      perSecond,
    );
    this.latency = new Chart(
      "Commit latency",
      [
        { label: "median", value: (sample) => sample.latency_ms?.p50 ?? null },
        { label: "p99", value: (sample) => sample.latency_ms?.p99 ?? null },
      ],
      milliseconds,
    );
    this.draw = oncePerFrame(() => this.closed || this.#draw());
    this.stream = new Stream(
      urlOf("/cluster/live"),
      (event) => this.#receive(event),
      (failure) => this.#fail(failure),
      { silenceMs: SILENCE_MS },
    );
    this.failed = new FailedServices(this.draw, { callers: true });
    this.unfollow = connection.follow(this.draw);
    this.load();
    this.diagnosing = setInterval(() => document.hidden || this.#diagnose(), FINDINGS_MS);
  }

  get cluster() {
    return connection.value.cluster;
  }

  show() {}

  close() {
    this.closed = true;
    this.stream.close();
    this.failed.close();
    this.unfollow();
    clearInterval(this.diagnosing);
  }

  async load() {
    this.#diagnose();
    this.addresses = await read("/cluster/addresses").then(
      (found) => found.addresses,
      () => this.addresses,
    );
    this.draw();
  }

  async #diagnose() {
    this.diagnosis = await read("/cluster/findings").catch((error) => ({ failure: error.message }));
    this.draw();
  }

  #fail(error) {
    this.failure = error.message;
    this.draw();
  }

  #receive({ kind, data }) {
    const dated = (sample) => ({ ...sample, time: Date.parse(sample.time) });
    if (kind === "start") {
      this.samples = data.samples.map(dated);
      this.elections = data.elections;
      this.started = true;
    } else if (kind === "sample") {
      this.samples.push(dated(data));
    } else if (kind === "election") {
      this.elections.push(data);
      this.elections.splice(0, this.elections.length - ELECTIONS_MAX);
      connection.check();
    }
    const oldest = (this.samples.at(-1)?.time ?? 0) - SPAN_MS;
    while (this.samples.length && this.samples[0].time < oldest) this.samples.shift();
    this.draw();
  }

  #draw() {
    if (!this.cluster) {
      render(this.main, h("p", { class: "empty" }, this.failure || loading()));
      return;
    }
    const marks = this.elections
      .filter(({ first }) => !first)
      .map(({ time, leader }) => ({
        time: Date.parse(time),
        label: leader,
      }));
    this.commits.draw(this.samples, marks);
    this.latency.draw(this.samples, marks);
    render(
      this.main,
      h("h1", { class: "only-read-aloud" }, "Cluster"),
      this.#figures(),
      // Nothing of varying height stands above the members, so that they are visible without scrolling.
      this.#members(),
      this.#findings(),
      this.#services(),
      h("div", { class: "charts" }, this.commits.element, this.latency.element),
      this.#addresses(),
      this.#elections(),
    );
  }

  #services() {
    const [missing, panel] = [showMissing(this.failed.missing), this.failed.panel()];
    return (
      (missing || panel) &&
      h("section", { key: "services" }, h("h2", null, FAILED_TITLE), missing, panel)
    );
  }

  #findings() {
    const { failure } = this.diagnosis ?? {};
    const checks = this.diagnosis?.checks?.filter((check) => check !== SERVICES_CHECK) ?? [];
    const findings = this.diagnosis?.findings?.filter(({ check }) => check !== SERVICES_CHECK);
    const finding = ({ severity, member, problem, advice }) =>
      h(
        "li",
        null,
        h("span", { class: `badge ${SEVERITIES[severity]}` }, severity),
        h(
          "p",
          null,
          member && !problem.includes(member) && h("b", null, inLine(member), ": "),
          withCode(problem),
        ),
        advice && h("p", { class: "quiet" }, withCode(advice)),
      );
    const summary = findings
      ? [
          h("span", { class: "dot good" }),
          h(
            "span",
            { title: checks.join(", ") },
            `${counted(checks.length, "check")} found no problem.`,
          ),
        ]
      : [h("span", { class: "dot" }), failure ? `Not known. ${failure}` : "Checking …"];
    return h(
      "section",
      null,
      h("h2", null, "Findings about the cluster"),
      findings?.length
        ? h("ul", { class: "findings" }, findings.map(finding))
        : h("p", { class: "no-findings" }, summary),
    );
  }

  #addresses() {
    const address = ({ protocol, address, tls, setting }) => [
      h("dt", null, protocol),
      h(
        "dd",
        null,
        address
          ? [h("code", null, address), tls && [" ", h("span", { class: "badge" }, "TLS")]]
          : h("span", { class: "quiet" }, "off; set ", h("code", null, setting)),
      ),
    ];
    return (
      this.addresses.length > 0 &&
      h(
        "section",
        null,
        h("h2", null, `Addresses of ${this.cluster.node.name}`),
        h(
          "dl",
          { class: "addresses" },
          this.addresses.map((each) => h("div", null, address(each))),
        ),
      )
    );
  }

  #figures() {
    const { node } = this.cluster;
    const latest = this.samples.at(-1) ?? {};
    const figure = (label, value, note = "") =>
      h(
        "div",
        null,
        h("dt", null, label),
        h("dd", null, value, " ", note && h("small", null, note)),
      );
    const known = this.cluster.outage ? "" : (latest.leader ?? this.cluster.leader);
    const leader = connection.value.state === "lost" ? "unknown" : known;
    return h(
      "dl",
      { class: "figures" },
      figure("Leader", leader || "none", `term ${number(latest.term ?? this.cluster.term)}`),
      figure("Revision", number(latest.revision ?? this.cluster.revision)),
      figure("Keys", number(latest.keys ?? node.keys)),
      figure("Sessions", number(latest.sessions ?? node.sessions)),
      figure("State", size(node.state_size_bytes), `of ${size(node.state_size_bytes_max)}`),
      figure("Disk free", size(node.disk_free_bytes), `on ${node.name}`),
    );
  }

  #members() {
    const live = new Map(this.samples.at(-1)?.members.map((member) => [member.name, member]));
    return h(
      "section",
      null,
      h("h2", null, "Members"),
      h(
        "div",
        { class: "scrolling" },
        h(
          "table",
          { class: "rows members" },
          h(
            "thead",
            null,
            h(
              "tr",
              null,
              [
                "Name",
                "Role",
                "Address",
                "Lag",
                "Applied",
                "Watches",
                "Running for",
                "Version",
              ].map((title, index) =>
                h("th", { scope: "col", class: index > 2 && index < 7 ? "number" : null }, title),
              ),
            ),
          ),
          h(
            "tbody",
            null,
            this.cluster.members.map((member) => this.#member(member, live.get(member.name))),
          ),
        ),
      ),
    );
  }

  /** The role and the trouble come from the same source as the header, so that both always agree. */
  #member(status, sample) {
    const { node, state, down } = connection.value;
    const unknown = state === "lost" && UNKNOWN_MEMBER;
    const member = { ...status, ...sample, role: status.role, ...unknown };
    const here = member.name === node;
    const silent = state === "lost" ? here : down.includes(member.name);
    const trouble = status.connected || unknown ? silent && "doesn't respond" : "not connected";
    const leads = member.role === "leader";
    const cell = (title, value, kind = "number") =>
      h("td", { class: kind, "data-title": title }, value);
    return h(
      "tr",
      { key: member.id, class: trouble ? "absent" : null },
      h(
        "th",
        { scope: "row" },
        member.name,
        here &&
          h("span", { class: "quiet", title: "This page comes from this node." }, " this node"),
      ),
      h(
        "td",
        null,
        trouble
          ? h("span", { class: "badge bad" }, trouble)
          : h("span", { class: `badge ${leads ? "accent" : ""}` }, member.role),
        trouble && member.role === "learner" && [" ", h("span", { class: "badge" }, "learner")],
      ),
      cell("Address", member.address || "–", "code"),
      cell("Lag", number(member.lag)),
      cell("Applied", number(member.applied)),
      cell("Watches", number(member.watches)),
      cell("Running for", member.uptime_s == null ? "–" : duration(member.uptime_s)),
      cell("Version", member.version || "–", ""),
    );
  }

  #elections() {
    const node = this.cluster.node.name;
    const item = (election, index) =>
      h(
        "li",
        { key: `${election.time} ${election.leader}` },
        when(election.time),
        h("span", null, describeElection(election, this.elections[index - 1], node)),
      );
    const none = this.started
      ? `${node} has seen no leader since it started.`
      : this.failure || loading();
    return h(
      "section",
      null,
      h("h2", null, "Elections"),
      this.elections.length
        ? h("ol", { class: "elections" }, this.elections.map(item).reverse())
        : h("p", { class: "quiet" }, none),
      this.elections.length === ELECTIONS_MAX &&
        h("p", { class: "quiet" }, `Only the last ${ELECTIONS_MAX} are shown.`),
    );
  }
}
