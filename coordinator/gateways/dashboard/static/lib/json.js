/** Parses and formats JSON without rounding large integers. Formatting also keeps duplicate names. */

export const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[-0-9][-+.\w]*|true|false|null|[{}[\],:]/g;

/**
 * Large integers pass through the browser's JSON functions as strings with this prefix. It is random, so that real data
 * can't collide with it. `JSON.rawJSON` would need no prefix, but not all supported browsers have it.
 */
const MARK = `integer-${crypto.getRandomValues(new Uint32Array(4)).join("-")}:`;
const MARKED = new RegExp(`"${MARK}(-?\\d+)"`, "g");

/** An integer that JavaScript would round. Its text is exact, and unlike a BigInt it can be mixed with numbers. */
class LargeInteger extends Number {
  /** @param {string} digits */
  constructor(digits) {
    super(digits);
    this.digits = digits;
  }

  toString() {
    return this.digits;
  }

  toJSON() {
    return MARK + this.digits;
  }
}

const isLarge = (token) => /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token));

/**
 * Works like `JSON.parse`, but keeps all digits of large integers. Use `stringify` to write the result.
 *
 * @param {string} text
 */
export function parse(text) {
  const rounded = JSON.parse(text);
  if (!/(?<![\d".])\d{16}/.test(text)) return rounded;
  const marked = text.replace(TOKEN, (token) => (isLarge(token) ? `"${MARK}${token}"` : token));
  return JSON.parse(marked, (_, value) =>
    typeof value === "string" && value.startsWith(MARK)
      ? new LargeInteger(value.slice(MARK.length))
      : value,
  );
}

/** Works like `JSON.stringify`, but keeps all digits of the large integers that `parse` has read. */
export const stringify = (value) => JSON.stringify(value)?.replace(MARKED, "$1");

/**
 * Returns the decimal number that a user has typed, with all digits if it is an integer, or null for any other text.
 *
 * @param {string} text
 */
export function numberIn(text) {
  if (!/^[-+]?(\d+(\.\d*)?|\.\d+)(e[-+]?\d+)?$/i.test(text) || !Number.isFinite(Number(text)))
    return null;
  return /[.e]/i.test(text) ? Number(text) : parse(String(BigInt(text)));
}

/** @param {string} text */
export function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/**
 * Returns the syntax error in a JSON text, or an empty string if the text is valid.
 * @param {string} text
 */
export function faultIn(text) {
  try {
    JSON.parse(text);
    return "";
  } catch (error) {
    return /** @type {Error} */ (error).message;
  }
}

/**
 * Returns the tokens of a JSON text, with line ends and spaces that show its structure.
 *
 * @param {string} text
 * @returns {{kind: "name" | "string" | "number" | "word" | "mark", text: string}[]}
 */
export function layOut(text) {
  const tokens = text.match(TOKEN) ?? [];
  const parts = [];
  let depth = 0;
  const line = () => "\n" + "  ".repeat(depth);
  tokens.forEach((token, index) => {
    const next = tokens[index + 1];
    if (token === "{" || token === "[") {
      const empty = next === "}" || next === "]";
      depth += 1;
      parts.push({ kind: "mark", text: empty ? token : token + line() });
    } else if (token === "}" || token === "]") {
      depth -= 1;
      const before = tokens[index - 1];
      parts.push({ kind: "mark", text: before === "{" || before === "[" ? token : line() + token });
    } else if (token === ",") {
      parts.push({ kind: "mark", text: token + line() });
    } else if (token === ":") {
      parts.push({ kind: "mark", text: ": " });
    } else if (token.startsWith('"')) {
      parts.push({ kind: next === ":" ? "name" : "string", text: token });
    } else {
      parts.push({ kind: /[a-z]{4}/.test(token) ? "word" : "number", text: token });
    }
  });
  return parts;
}

/**
 * Returns JSON with a line for each value.
 *
 * @param {string} text
 */
export const format = (text) =>
  layOut(text)
    .map((part) => part.text)
    .join("");

/**
 * Splits JSON where `format` would begin a line, and keeps all its characters.
 *
 * @param {string} text
 */
export function piecesOf(text) {
  // NUL is a safe separator, because valid JSON never contains it.
  const cut = (token) =>
    "{[,".includes(token) ? `${token}\0` : "}]".includes(token) ? `\0${token}` : token;
  return text.replace(TOKEN, cut).split("\0");
}
