/** The names of applications and of their documents, and the keys that they stand for. */

import { keyFromText, textOfKey } from "../lib/keys.js";
import { textOf } from "../routes.js";

export const ROOT = "/config/";
/** The application whose documents apply to all applications. */
export const SHARED = "application";
/** The profile and label of a document whose key does not name them. */
export const DEFAULTS = { profile: "default", label: "main" };
export const FORMATS = ["env", "properties", "yml", "yaml", "json", "toml"];

const READ_BY_PROGRAMS = new RegExp(
  String.raw`^${ROOT}([^/]+)/[^/]+(?:/.+|\.(?:${FORMATS.join("|")})(?:\+next)?)$`,
  "s",
);

/** Returns the name of an application in the escaped form that keys use. */
export const nameInKeys = (name) =>
  keyFromText(name.replace(/[%/@+\x00-\x1f\x7f]/g, (each) => encodeURIComponent(each)));

/** Returns the prefix of an application's keys. */
export const prefixOf = (application) => `${ROOT}${nameInKeys(application)}/`;

/** Returns the path of an application in the HTTP API. */
export const pathOf = (application) => `/config/${encodeURIComponent(application)}`;

/** Returns the application whose programs read a key, or an empty string if programs ignore the key. */
export const applicationOf = (key) => textOf(READ_BY_PROGRAMS.exec(textOfKey(key) ?? "")?.[1]);

/** Returns the part of a key after the name of its application, such as `prod.yaml`. */
export const fileOf = (key) => key.split("/").slice(3).join("/");

/** Returns whether programs open sealed values in a key. They don't in a file, which they read as a whole. */
export const isSealable = (key) =>
  !!applicationOf(key) && !/^[^/]*(?:\/files\/|\+next$)/.test(fileOf(key));

/** Returns the format of a document, or undefined for a key that has a single value. */
export const formatOf = (key) =>
  FORMATS.find((format) => !fileOf(key).includes("/") && key.endsWith(`.${format}`));
