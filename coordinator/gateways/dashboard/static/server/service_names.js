/** The display names of services. Links and requests use the portable name instead, which may be a hash. */

/** @type {Map<string, string>} */
const names = new Map();

/** Keeps the field `display_names` of a response, and returns the response. */
export function noteServiceNames(response) {
  for (const [portable, name] of Object.entries(response?.display_names ?? {})) {
    names.set(portable, name);
  }
  return response;
}

/**
 * Returns the name with which a service was registered, or the portable name if no response has included it.
 * @param {string} portable
 */
export const serviceName = (portable) => names.get(portable) ?? portable;

/**
 * Returns the portable name for a display name. An unknown name is returned unchanged.
 * @param {string} name
 */
export const portableName = (name) => [...names].find(([, each]) => each === name)?.[0] ?? name;
