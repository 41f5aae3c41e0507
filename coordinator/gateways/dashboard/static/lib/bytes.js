/** Bytes as text, base64 and hexadecimal digits. */

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** @param {string} text */
export const toUtf8 = (text) => encoder.encode(text);

/**
 * Returns bytes as text; null if they are not UTF-8.
 *
 * @param {Uint8Array} bytes
 */
export function fromUtf8(bytes) {
  try {
    return decoder.decode(bytes);
  } catch {
    return null;
  }
}

/**
 * Returns a string with one character for each byte, as `btoa` wants it.
 *
 * @param {Uint8Array} bytes
 */
export function toBinary(bytes) {
  let binary = "";
  for (let at = 0; at < bytes.length; at += 8192) {
    binary += Reflect.apply(String.fromCharCode, null, bytes.subarray(at, at + 8192));
  }
  return binary;
}

/** @param {string} binary */
export function fromBinary(binary) {
  const bytes = new Uint8Array(binary.length);
  for (let at = 0; at < bytes.length; at++) bytes[at] = binary.charCodeAt(at);
  return bytes;
}

/** @param {number} byte */
export const hex = (byte) => byte.toString(16).padStart(2, "0");

/**
 * Returns lines of bytes: their offset, hexadecimal digits in groups of eight, and ASCII characters.
 *
 * @param {Uint8Array} bytes
 */
export function hexLines(bytes, width = 16) {
  const lines = [];
  for (let at = 0; at < bytes.length; at += width) {
    const part = [...bytes.subarray(at, at + width)];
    lines.push({
      offset: at.toString(16).padStart(8, "0"),
      digits: part
        .map((byte, place) => (place && place % 8 === 0 ? " " : "") + hex(byte))
        .join(" "),
      text: part
        .map((byte) => (byte > 31 && byte < 127 ? String.fromCharCode(byte) : "·"))
        .join(""),
    });
  }
  return lines;
}

/**
 * Parses hexadecimal digits into bytes, ignoring white space. Returns null if the text is invalid.
 * @param {string} text
 */
export function fromHex(text) {
  const digits = text.replace(/\s+/g, "");
  if (digits.length % 2 || /[^0-9a-f]/i.test(digits)) return null;
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}

/**
 * Returns digits that `fromHex` reads, 16 bytes a line.
 *
 * @param {Uint8Array} bytes
 */
export const toHex = (bytes) =>
  hexLines(bytes)
    .map((line) => line.digits)
    .join("\n");

/**
 * @param {Uint8Array} one
 * @param {Uint8Array} other
 */
export const equal = (one, other) =>
  one.length === other.length && one.every((byte, index) => byte === other[index]);
