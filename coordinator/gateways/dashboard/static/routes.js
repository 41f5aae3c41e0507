/** Routes are URL fragments that name a view and what it shows, such as `#/keys?key=/config/shop/colour`. */

/** @typedef {{view: string, name: string, parameters: Record<string, string>}} Route `parameters` are still encoded */

/** @returns {Route} */
export function currentRoute() {
  const [path, query = ""] = location.hash.replace(/^#?\/?/, "").split("?");
  const [view, name = ""] = path.split("/");
  const parameters = Object.fromEntries(
    query
      .split("&")
      .filter(Boolean)
      .map((part) => [part.split("=")[0], part.slice(part.indexOf("=") + 1)]),
  );
  return { view, name: textOf(name), parameters };
}

/**
 * Decodes a percent-encoded part of a URL. Malformed input is returned unchanged.
 * @param {string | undefined} part
 */
export function textOf(part) {
  try {
    return decodeURIComponent(part ?? "");
  } catch {
    return part ?? "";
  }
}

/**
 * Returns a link to a view. Parameters without a value are left out.
 *
 * @param {string} path
 * @param {Record<string, string | null | undefined>} [parameters] The values must already be percent-encoded.
 */
export function linkTo(path, parameters = {}) {
  const query = Object.entries(parameters)
    .filter(([, value]) => value)
    .map(([name, value]) => `${name}=${value}`)
    .join("&");
  return `#/${path}${query && `?${query}`}`;
}

/**
 * Navigates to a link. With `replace`, no entry is added to the browser's history.
 * @param {string} link
 */
export function go(link, { replace = false } = {}) {
  if (link === location.hash) return;
  if (!replace) {
    location.hash = link;
    return;
  }
  history.replaceState(null, "", link);
  window.dispatchEvent(new HashChangeEvent("hashchange"));
}
