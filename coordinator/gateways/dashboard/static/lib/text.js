/** Formats values, invisible characters, numbers and times for display. */

import { h } from "./dom.js";
import { textOfKey } from "./keys.js";

/**
 * Matches characters that are invisible or change how others appear: controls, bidirectional formatting, zero-width
 * spaces, line separators and tags. Tabs and line feeds are excluded, because multi-line values show them normally.
 */
const HIDDEN =
  /[\0-\x08\x0b-\x1f\x7f-\x9f\u00ad\u061c\u115f\u1160\u17b4\u17b5\u180b-\u180f\u200b-\u200f\u2028-\u202e\u2060-\u206f\u3164\ufeff\uffa0\ufff0-\uffff\u{e0000}-\u{e0fff}]/gu;

const NAMES = new Map(
  Object.entries({
    0x00: "NUL",
    0x07: "BEL",
    0x08: "BS",
    0x09: "TAB",
    0x0a: "LF",
    0x0d: "CR",
    0x1b: "ESC",
    0x20: "␣",
    0x7f: "DEL",
    0xad: "SHY",
    0x200b: "ZWSP",
    0x200c: "ZWNJ",
    0x200d: "ZWJ",
    0x200e: "LRM",
    0x200f: "RLM",
    0x202a: "LRE",
    0x202b: "RLE",
    0x202c: "PDF",
    0x202d: "LRO",
    0x202e: "RLO",
    0x2066: "LRI",
    0x2067: "RLI",
    0x2068: "FSI",
    0x2069: "PDI",
    0xfeff: "BOM",
  }).map(([code, name]) => [Number(code), name]),
);

/** @param {string} character */
function mark(character) {
  const code = character.codePointAt(0) ?? 0;
  const number = `U+${code.toString(16).toUpperCase().padStart(4, "0")}`;
  const name = NAMES.get(code);
  return h("span", { class: "hidden-character", title: number }, name ?? number);
}

/**
 * Returns text with a mark for each character that can't be seen.
 *
 * @param {string} text
 * @returns {import("./dom.js").Child[]}
 */
export function visible(text, hidden = HIDDEN) {
  const parts = [];
  let end = 0;
  for (const found of text.matchAll(hidden)) {
    if (found.index > end) parts.push(text.slice(end, found.index));
    parts.push(mark(found[0]));
    end = found.index + found[0].length;
  }
  if (end < text.length) parts.push(text.slice(end));
  return parts;
}

/**
 * Returns the hidden characters of a text, each once.
 *
 * @param {string} text
 */
export const hiddenIn = (text) => [...new Set(text.match(HIDDEN) ?? [])].map(mark);

/** Like `HIDDEN`, but also matches tabs and line feeds. */
const HIDDEN_IN_PART = new RegExp(`${HIDDEN.source}|[\\t\\n]`, "gu");
/** Like `HIDDEN_IN_PART`, but also matches any blank at either end, and a first character that has no shape. */
const HIDDEN_IN_LINE = new RegExp(
  `${HIDDEN_IN_PART.source}|^[\\s\\u2800\\p{Default_Ignorable_Code_Point}]|\\s$`,
  "gu",
);

/**
 * Returns text for a single line, with marks for invisible characters, line breaks and a space at either end.
 * @param {string} text
 */
export const inLine = (text) => visible(text, HIDDEN_IN_LINE);

/**
 * Works like `inLine` for a part of a line, so spaces at the ends are not marked.
 * @param {string} text
 */
export const inPart = (text) => visible(text, HIDDEN_IN_PART);

/**
 * Returns the text of a key, or of a part of it.
 *
 * @param {string} key
 * @returns {import("./dom.js").Child[]}
 */
export function showKey(key) {
  const text = textOfKey(key);
  if (text !== null) return inLine(text);
  const escape = (byte) => `\\x${byte.charCodeAt(0).toString(16).padStart(2, "0")}`;
  return [key.replace(/[^\x20-\x7e]/g, escape)];
}

const numbers = new Intl.NumberFormat("en");

/** @param {number | null | undefined} value */
export const number = (value) => (value == null ? "–" : numbers.format(`${value}`));

/**
 * @param {number} count
 * @param {string} noun
 */
export const counted = (count, noun, nouns = `${noun}s`) =>
  `${number(count)} ${count === 1 ? noun : nouns}`;

/** @param {number | null | undefined} bytes */
export function size(bytes) {
  if (bytes == null) return "–";
  let value = bytes;
  for (const unit of ["B", "KiB", "MiB", "GiB"]) {
    if (value < 1000 || unit === "GiB") {
      return `${unit === "B" || value >= 100 ? Math.round(value) : value.toPrecision(2)} ${unit}`;
    }
    value /= 1024;
  }
  return "";
}

/** @param {number} seconds */
export function duration(seconds) {
  const units = [
    ["d", 86_400],
    ["h", 3_600],
    ["min", 60],
  ];
  for (const [unit, length] of /** @type {[string, number][]} */ (units)) {
    if (seconds >= length) return `${Math.floor(seconds / length)} ${unit}`;
  }
  return `${Math.max(0, Math.floor(seconds))} s`;
}

/** @param {Date} date */
export const clock = (date) =>
  [date.getHours(), date.getMinutes(), date.getSeconds()]
    .map((part) => String(part).padStart(2, "0"))
    .join(":");

/** @param {Date} date */
const day = (date) =>
  [date.getFullYear(), date.getMonth() + 1, date.getDate()]
    .map((part) => String(part).padStart(2, "0"))
    .join("-");

/**
 * Returns a timestamp for display. The date is left out if it is today.
 * @param {string | undefined} time
 */
export function when(time) {
  if (!time) return h("span", { class: "quiet" }, "unknown");
  const date = new Date(time);
  const today = day(date) === day(new Date());
  const text = today ? clock(date) : `${day(date)} ${clock(date)}`;
  return h("time", { datetime: time, title: `${day(date)} ${clock(date)}` }, text);
}

/** @param {string} time */
const ageOf = (time) => `${duration((Date.now() - Date.parse(time)) / 1000)} ago`;

// All ages advance here, because a view redraws only when its data changes.
setInterval(() => {
  for (const element of document.querySelectorAll("time.age")) {
    const text = ageOf(/** @type {HTMLTimeElement} */ (element).dateTime);
    if (element.textContent !== text) element.textContent = text;
  }
}, 1000);

/**
 * Returns how long ago something happened. The text keeps itself up to date.
 *
 * @param {string | undefined} time
 */
export function ago(time) {
  if (!time) return h("span", { class: "quiet" }, "unknown");
  const date = new Date(time);
  const title = `${day(date)} ${clock(date)}`;
  // Without `aria-live: off`, screen readers would repeat a warning whenever an age in it changes.
  return h("time", { class: "age", datetime: time, title, "aria-live": "off" }, () => ageOf(time));
}
