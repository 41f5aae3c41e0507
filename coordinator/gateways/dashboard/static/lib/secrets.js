/**
 * Masks what looks like a secret, so that it is not seen on a shared screen. This is a guess by names and shapes, and no
 * protection: the page gets all that the user may read.
 */

import { fromUtf8, toUtf8 } from "./bytes.js";
import { h } from "./dom.js";
import { isJson, TOKEN } from "./json.js";
import { Observable } from "./observable.js";

export const MASK = "••••••••";

/** How the name of a secret ends, so that `token_ttl` is none. */
const WORD = String.raw`(?:pass(?:word|wd|phrase)|(?<![a-z])pass|pwd|secret|token|credential|authorization|(?:api|private|access|secret|signing|encryption|license)[-_.]?key(?:[-_]?base)?)s?`;
/** In a path, also what is below such a name. */
const NAME = new RegExp(`${WORD}(?:$|[/.[])`, "i");
/** A name in YAML, TOML, properties or JSON, with the beginning of its value. */
const ASSIGNMENT = new RegExp(String.raw`${WORD}["']?[ \t]{0,40}[:=](?!//)[ \t]*`, "i");
/** Passwords in URLs, and tokens that well-known services issue. */
const SHAPES =
  /(?<=:\/\/[^\s:/@]{0,100}:)(?!\$\{)[^\s/@"]{1,200}(?=@)|\b(?:AKIA[0-9A-Z]{16}|(?:gh[pousr]_|github_pat_|glpat-|xox[abprs]-|[sr]k_live_)[\w-]{10,}|eyJ[\w-]{8,200}\.[\w.-]{20,})/g;
const PRIVATE_KEY = /-----BEGIN [A-Z ]{0,30}PRIVATE KEY-----/;
/** Nothing, a switch, or a placeholder without a default. */
const HARMLESS = /^["']?(?:|true|false|null|\$\{[\w.-]+\})["']?,?$/i;
/** The value follows in further lines. */
const OPENING = /^(?:[|>][-+\d]{0,2}|[{[]|)$/;

/** Whether the user has asked to see secrets. That ends when the address changes. */
export const revealed = new Observable(false);
window.addEventListener("hashchange", () => revealed.set(false));

/**
 * Returns whether a value is a secret or contains one.
 *
 * @param {string} name a key, or the name of a property
 * @param {string} text
 */
export const looksSecret = (name, text) => mask(name, text) !== text;

/**
 * Returns a value as it is shown, with the same number of lines.
 *
 * @param {string} name
 * @param {string} text
 */
export const masked = (name, text) => (revealed.value ? text : mask(name, text));

/**
 * Like `looksSecret`, for bytes.
 *
 * @param {string} name
 * @param {Uint8Array} bytes
 */
export function hasSecret(name, bytes) {
  const text = fromUtf8(bytes);
  return text === null ? NAME.test(name) : looksSecret(name, text);
}

/**
 * Like `masked`, for bytes.
 *
 * @param {string} name
 * @param {Uint8Array} bytes
 */
export function maskedBytes(name, bytes) {
  if (revealed.value || !hasSecret(name, bytes)) return bytes;
  const text = fromUtf8(bytes);
  return toUtf8(text === null ? MASK : mask(name, text));
}

/**
 * Returns a function that calls `show` only once while secrets are masked, and once while they are not.
 *
 * @template T
 * @param {() => T} show
 */
export function shownOnce(show) {
  /** @type {T[]} */
  const results = [];
  return () => (results[Number(revealed.value)] ??= show());
}

/** Returns the button that shows secrets, or masks them again. */
export const secretsButton = () =>
  h(
    "button",
    { type: "button", key: "secrets", onclick: () => revealed.set(!revealed.value) },
    revealed.value ? "Hide secrets" : "Show secrets",
  );

function mask(name, text) {
  // The name of an application or a flag says nothing about its values.
  const own = name.replace(/^\/config\/[^/]*|^\/(?:flags|services)\/.*/s, "");
  if (NAME.test(own)) return HARMLESS.test(text) ? text : text.replace(/[^\r\n]+/g, MASK);
  const isDocument = /^\s*[{[]/.test(text) && isJson(text);
  return (isDocument ? maskJson(text) : maskLines(text)).replace(SHAPES, MASK);
}

/** Returns JSON that is still valid. */
function maskJson(text) {
  /** For each open object and list, whether it is a secret as a whole. */
  const within = [false];
  let named = false;
  const colon = /\s*:/y;
  return text.replace(TOKEN, (token, at) => {
    const secret = named || !!within.at(-1);
    if (token === ":") return token;
    named = false;
    if (token === "{" || token === "[") within.push(secret);
    else if (token === "}" || token === "]") within.pop();
    if ("{}[],".includes(token)) return token;
    colon.lastIndex = at + token.length;
    if (colon.test(text)) {
      named = NAME.test(token.slice(1, -1));
      return token;
    }
    if (secret) return HARMLESS.test(token) ? token : `"${MASK}"`;
    // Such as a connection string, or the next version of a document.
    const inner = token.startsWith('"') ? JSON.parse(token) : "";
    const hidden = maskLines(inner);
    return hidden === inner ? token : JSON.stringify(hidden);
  });
}

function maskLines(text) {
  /** The indentation of a secret's name whose value is in the lines that follow. */
  let block = Infinity;
  let inKey = false;
  return text.replace(/[^\r\n]+/g, (line) => {
    const indentation = line.search(/\S/);
    if (indentation < 0) return line;
    const wasInKey = inKey;
    inKey = (inKey || PRIVATE_KEY.test(line)) && !line.includes("-----END ");
    const isItem = indentation === block && line.startsWith("- ", indentation);
    if (wasInKey || indentation > block || isItem) return line.slice(0, indentation) + MASK;
    block = Infinity;
    const found = ASSIGNMENT.exec(line);
    const start = found ? found.index + found[0].length : line.search(PRIVATE_KEY);
    if (start < 0) return line;
    const value = line.slice(start).trim();
    if (OPENING.test(value)) block = indentation;
    return OPENING.test(value) || HARMLESS.test(value) ? line : line.slice(0, start) + MASK;
  });
}
