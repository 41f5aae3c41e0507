/** A list of any length that keeps only the visible rows in the DOM. All rows have the same height. */

import { render } from "./dom.js";

/** The number of extra rows drawn above and below the visible rows, so that fast scrolling shows no gaps. */
const SPARE = 12;

export class VirtualList {
  /**
   * @param {HTMLElement} element The scroll container. Its CSS variable `--row` is the row height in pixels.
   * @param {(index: number) => import("./dom.js").Description} row
   * @param {(first: number, end: number) => void} [seen] called with the rows that were drawn
   */
  constructor(element, row, seen = () => {}) {
    this.element = element;
    this.row = row;
    this.seen = seen;
    this.count = 0;
    this.space = document.createElement("div");
    this.space.className = "space";
    element.append(this.space);
    element.addEventListener("scroll", () => this.draw(), { passive: true });
    this.resizing = new ResizeObserver(() => this.draw());
    this.resizing.observe(element);
  }

  close() {
    this.resizing.disconnect();
  }

  get rowHeight() {
    return parseFloat(getComputedStyle(this.element).getPropertyValue("--row")) || 28;
  }

  /** @param {number} count */
  setCount(count) {
    this.count = count;
    this.draw();
  }

  draw() {
    const { rowHeight: height, element } = this;
    const first = Math.max(0, Math.floor(element.scrollTop / height) - SPARE);
    const end = Math.min(
      this.count,
      Math.ceil((element.scrollTop + element.clientHeight) / height) + SPARE,
    );
    this.space.style.height = `${this.count * height}px`;
    const rows = [];
    for (let index = first; index < end; index++) {
      const row = this.row(index);
      row.properties.style = { top: `${index * height}px` };
      rows.push(row);
    }
    render(this.space, rows);
    this.seen(first, end);
  }

  /**
   * Scrolls as little as necessary to show a row.
   *
   * @param {number} index
   */
  reveal(index) {
    const { rowHeight: height, element } = this;
    const top = index * height;
    // Set the full height first, because the browser can't scroll beyond the old height.
    this.space.style.height = `${this.count * height}px`;
    if (top < element.scrollTop) element.scrollTop = top;
    else if (top + height > element.scrollTop + element.clientHeight) {
      element.scrollTop = top + height - element.clientHeight;
    }
    this.draw();
  }
}
