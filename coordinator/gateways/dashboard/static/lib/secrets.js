/**
 * Keeps secrets off a shared screen until the user asks for them; `masking.js` says what is one. This is no access
 * control: the page still receives everything that the user may read. Only text for display may pass through here.
 */

import { fromUtf8, toBinary, toUtf8 } from "./bytes.js";
import { h, textIn } from "./dom.js";
import { isJson } from "./json.js";
import { mask, MASK, maskUrl } from "./masking.js";
import { Observable } from "./observable.js";

/** Matches a line up to its sealed value. The group is the property's name with its colon or equals sign. */
const SEALED_LINE = /^(.{0,300}?)[ "']{0,3}\{cipher\}/gm;
const URL_FIELD = /(?<="url": ?")[^"]+/g;

/** Whether the user has asked to see secrets. It is reset when the URL changes. */
export const revealed = new Observable(false);
window.addEventListener("hashchange", () => revealed.set(false));

/**
 * Returns a value with its secrets masked, unless the user has revealed them. The number of lines stays the same.
 * @param {string} name a key, or the name of a property
 * @param {string} text
 */
export function masked(name, text) {
  if (revealed.value) return text;
  return mask(name, name.startsWith("/system/webhooks/") ? text.replace(URL_FIELD, maskUrl) : text);
}

/**
 * Like `masked`, for a URL that may itself be a credential.
 * @param {string} url
 */
export const maskedUrl = (url) => (revealed.value ? url : maskUrl(url));

/**
 * Like `masked`, for a text without a name, which may be a sentence. Its lines are judged as comments are, because
 * "token expired" would otherwise count as a property and its value.
 * @param {string | null} [text]
 */
export function maskedText(text) {
  if (!text || isJson(text)) return masked("", text ?? "");
  return masked("", text.replace(/^/gm, "#")).replace(/^#/gm, "");
}

/**
 * Like `masked`, for the beginning of a value. A URL at its end may have lost the `@` that marks its password.
 * @param {string} key
 * @param {{value: string, truncated?: boolean}} entry
 */
export const maskedValue = (key, { value, truncated }) =>
  masked(key, truncated && !revealed.value ? value.replace(/(?<=:\/\/)[^\s"]+$/, MASK) : value);

/**
 * Like `masked`, for two versions of a value. What one of them has sealed is a secret in the other, whatever its name.
 * @param {string} key
 * @param {string[]} texts
 */
export function maskedPair(key, ...texts) {
  if (revealed.value) return texts;
  const names = new Set(
    texts.flatMap((text) => [...text.matchAll(SEALED_LINE)].map(([, name]) => name)),
  );
  const hide = (line) => {
    if (line.includes("{cipher}")) return line;
    if (names.has("")) return MASK;
    const [, name = ""] = /^([^:=]*[:=])\s*\S/.exec(line) ?? [];
    return names.has(name) ? `${name} ${MASK}` : line;
  };
  return texts.map((text) => masked(key, text).replace(/[^\r\n]+/g, hide));
}

/**
 * Like `masked`, for bytes. It returns the same object if nothing is masked.
 * @param {string} name
 * @param {Uint8Array} bytes
 */
export function maskedBytes(name, bytes) {
  const text = fromUtf8(bytes);
  // Of binary data, only readable passages are judged, because random bytes often look like `pw=…`.
  const original =
    text ??
    `binary\n${
      toBinary(bytes)
        .match(/[ -~]{12,}/g)
        ?.join("\n") ?? ""
    }`;
  const shown = masked(name, original);
  return shown === original ? bytes : toUtf8(text === null ? MASK : shown);
}

/**
 * Returns a function that caches the result of `show`, separately for masked and for revealed secrets.
 * @template T
 * @param {() => T} show
 */
export function shownOnce(show) {
  /** @type {T[]} */
  const results = [];
  return () => (results[Number(revealed.value)] ??= show());
}

/**
 * Returns the button that shows the secrets in a part of the page, or masks them again. A part without a mask has none.
 * @param {import("./dom.js").Child} content
 */
export function secretsButton(content) {
  const text = revealed.value ? MASK : textIn(content);
  return (
    (text.includes(MASK) || text.includes("{cipher}…")) &&
    h(
      "button",
      {
        type: "button",
        key: "secrets",
        class: "secrets",
        onclick: () => revealed.set(!revealed.value),
      },
      revealed.value ? "Hide secrets" : "Show secrets",
    )
  );
}
