/** Small line charts of the last minutes. */

import { h, render } from "./dom.js";
import { clock } from "./text.js";

export const SPAN_MS = 5 * 60_000;
const HEIGHT = 100;
const WIDTH = 1000;

/**
 * @typedef {{time: number}} Sample
 * @typedef {{label: string, value: (sample: any) => number | null}} Line
 */

/**
 * Returns the end of the axis: a round number above the largest value.
 *
 * @param {number} largest
 */
export function ceiling(largest) {
  if (largest <= 0) return 1;
  const step = 10 ** Math.floor(Math.log10(largest));
  return [1, 2, 5, 10].map((factor) => factor * step).find((end) => end >= largest) ?? largest;
}

export class Chart {
  /**
   * @param {string} title
   * @param {Line[]} lines
   * @param {(value: number | null) => string} format
   */
  constructor(title, lines, format) {
    this.title = title;
    this.lines = lines;
    this.format = format;
    /** @type {Sample[]} */
    this.samples = [];
    /** @type {{time: number, label: string}[]} */
    this.marks = [];
    /** The sample under the pointer. */
    this.chosen = /** @type {Sample | null} */ (null);
    this.element = document.createElement("figure");
    this.element.className = "chart";
    this.draw(this.samples, this.marks);
  }

  /**
   * @param {Sample[]} samples The samples, oldest first.
   * @param {{time: number, label: string}[]} marks Events, such as elections, to draw as vertical lines.
   */
  draw(samples, marks) {
    this.samples = samples;
    this.marks = marks;
    const end = samples.at(-1)?.time ?? Date.now();
    const x = (time) => (WIDTH * (time - end + SPAN_MS)) / SPAN_MS;
    const values = this.lines.map((line) => samples.map(line.value));
    const top = ceiling(Math.max(0, ...values.flat().map((value) => value ?? 0)));
    const y = (value) => HEIGHT - (HEIGHT * value) / top;
    const shown = this.chosen ?? samples.at(-1);
    const now = this.lines.map((line) => (shown ? line.value(shown) : null));
    render(
      this.element,
      h(
        "figcaption",
        null,
        h("span", { class: "title" }, this.title),
        this.lines.map((line, index) =>
          h(
            "span",
            { class: `reading line-${index}` },
            this.lines.length > 1 && h("span", { class: "label" }, line.label),
            h("b", null, this.format(now[index])),
          ),
        ),
        this.chosen && h("span", { class: "quiet" }, clock(new Date(this.chosen.time))),
      ),
      h(
        "div",
        {
          class: "plot",
          onpointermove: (event) => this.#choose(event, end),
          onpointerleave: () => this.#choose(null, end),
        },
        h(
          "svg",
          {
            viewBox: `0 0 ${WIDTH} ${HEIGHT}`,
            preserveAspectRatio: "none",
            role: "img",
            "aria-label": `${this.title}: ${this.lines.map((line, index) => `${line.label} ${this.format(now[index])}`).join(", ")}`,
          },
          [0, 0.5, 1].map((part) =>
            h("path", { class: "grid", d: `M0 ${HEIGHT * part}H${WIDTH}` }),
          ),
          marks
            .filter((mark) => mark.time > end - SPAN_MS)
            .map((mark) =>
              h("path", { class: "mark", d: `M${x(mark.time).toFixed(1)} 0V${HEIGHT}` }),
            ),
          values
            .map((each, index) => {
              const path = pathOf(samples, each, x, y);
              return [
                index === 0 && h("path", { class: "area", d: areaOf(path) }),
                h("path", { class: `line line-${index}`, d: path }),
              ];
            })
            .reverse(),
          this.chosen &&
            h("path", { class: "cursor", d: `M${x(this.chosen.time).toFixed(1)} 0V${HEIGHT}` }),
        ),
        h("span", { class: "top" }, this.format(top)),
        h("span", { class: "from" }, clock(new Date(end - SPAN_MS))),
        h("span", { class: "to" }, clock(new Date(end))),
      ),
    );
  }

  #choose(event, end) {
    this.chosen = null;
    if (event) {
      const box = event.currentTarget.getBoundingClientRect();
      const time = end - SPAN_MS + (SPAN_MS * (event.clientX - box.left)) / box.width;
      const distance = (sample) => Math.abs(sample.time - time);
      for (const sample of this.samples) {
        if (!this.chosen || distance(sample) < distance(this.chosen)) this.chosen = sample;
      }
    }
    this.draw(this.samples, this.marks);
  }
}

/** Returns the path of a line, which is interrupted where there is no value. */
function pathOf(samples, values, x, y) {
  let path = "";
  let drawing = false;
  samples.forEach((sample, index) => {
    const value = values[index];
    if (value !== null) {
      path += `${drawing ? "L" : "M"}${x(sample.time).toFixed(1)} ${y(value).toFixed(1)}`;
    }
    drawing = value !== null;
  });
  return path;
}

/** Returns the area below a line. */
const areaOf = (path) =>
  path
    .split("M")
    .slice(1)
    .map((part) => {
      const xs = part.split("L").map((point) => point.split(" ")[0]);
      return `M${part}L${xs.at(-1)} ${HEIGHT}L${xs[0]} ${HEIGHT}Z`;
    })
    .join("");
