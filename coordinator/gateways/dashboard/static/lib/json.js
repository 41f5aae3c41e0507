/** JSON with its tokens as they were written: large numbers and repeated names stay what they are. */

export const TOKEN = /"(?:[^"\\]|\\.)*"|[-0-9][-+.\w]*|true|false|null|[{}[\],:]/g;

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
 * Returns why a text is no JSON; empty: it is.
 *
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
