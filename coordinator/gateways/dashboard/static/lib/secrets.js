/**
 * Masks values that look like secrets, so that they are not seen on a shared screen. This is a heuristic based on names
 * and formats, not access control: the page still receives everything that the user may read.
 */

import { fromUtf8, toUtf8 } from "./bytes.js";
import { h } from "./dom.js";
import { isJson, TOKEN } from "./json.js";
import { Observable } from "./observable.js";

export const MASK = "••••••••";

/** The words that mark a secret. They count only at the end of a name, so `token_ttl` is not a secret. */
const WORD = String.raw`(?:pass(?:word|wd|phrase)|(?<![a-z])pass|pwd|secret|token|credential|authorization|(?:api|private|access|secret|signing|encryption|license)[-_.]?key(?:[-_]?base)?)s?`;
/** Matches the name of a secret, and any path below such a name. */
const NAME = new RegExp(`${WORD}(?:$|[/.[])`, "i");
/** Matches the name of a secret in YAML, TOML, properties or JSON, up to the start of its value. */
const ASSIGNMENT = new RegExp(String.raw`${WORD}["']?[ \t]{0,40}[:=](?!//)[ \t]*`, "i");
/** Passwords in URLs, and tokens that well-known services issue. */
const SHAPES =
  /(?<=:\/\/[^\s:/@]{0,100}:)(?!\$\{)[^\s/@"]{1,200}(?=@)|\b(?:AKIA[0-9A-Z]{16}|(?:gh[pousr]_|github_pat_|glpat-|xox[abprs]-|[sr]k_live_)[\w-]{10,}|eyJ[\w-]{8,200}\.[\w.-]{20,})/g;
const PRIVATE_KEY = /-----BEGIN [A-Z ]{0,30}PRIVATE KEY-----/;
/** Matches values that need no mask: empty values, booleans, null, and placeholders without a default. */
const HARMLESS = /^["']?(?:|true|false|null|\$\{[\w.-]+\})["']?,?$/i;
/** Matches the start of a value that continues on the following lines. */
const OPENING = /^(?:[|>][-+\d]{0,2}|[{[]|)$/;

/** Whether the user has asked to see secrets. It is reset when the URL changes. */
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
 * Returns a value with its secrets masked, unless the user has revealed them. The number of lines stays the same.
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
 * Returns a function that caches the result of `show`, separately for masked and for revealed secrets.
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
  // Ignore the names of applications, flags and services, which don't indicate that a value is secret.
  const own = name.replace(/^\/config\/[^/]*|^\/(?:flags|services)\/.*/s, "");
  if (NAME.test(own)) return HARMLESS.test(text) ? text : text.replace(/[^\r\n]+/g, MASK);
  const isDocument = /^\s*[{[]/.test(text) && isJson(text);
  return (isDocument ? maskJson(text) : maskLines(text)).replace(SHAPES, MASK);
}

/** Masks the secrets in a JSON text, and keeps it valid JSON. */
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
    // A string may itself contain secrets, for example a connection string or the next version of a document.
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
