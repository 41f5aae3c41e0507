/** Requests for optional data. If such a request fails, the view shows its other data and says what is missing. */

import { h } from "../lib/dom.js";

const WAIT_MS = 10_000;

/**
 * Returns the result of a request. If it fails or hangs, returns the fallback, with a sentence in `missing`.
 *
 * @param {string} subject The subject of that sentence, such as "The usage".
 * @param {Promise<any>} request
 * @param {object} [fallback]
 * @returns {Promise<any>}
 */
export function secondary(subject, request, fallback) {
  return new Promise((resolve) => {
    const fail = (error) => {
      // Don't blame the node for a missing response; the banner reports whether the node is at fault.
      const reason = error?.status ? error.message : "the request got no response.";
      resolve({ ...fallback, missing: `${subject} can't be read: ${reason}` });
    };
    const timer = setTimeout(fail, WAIT_MS);
    request.then(resolve, fail).finally(() => clearTimeout(timer));
  });
}

/** @param {string | undefined} missing The message from `secondary`. */
export const showMissing = (missing) =>
  missing ? h("p", { key: "missing", class: "caution" }, missing) : null;
