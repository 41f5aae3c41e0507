/**
 * Builds the page from descriptions of elements, and changes only what differs from the previous description.
 * Text always stays text: there is no way to insert markup.
 */

const SVG = "http://www.w3.org/2000/svg";
const PROPERTIES = Symbol("properties");

/** These are set as DOM properties, because an attribute may not override what a user or script has changed. */
const LIVE = new Set(["value", "checked", "selected", "disabled", "open"]);

/** The field that had the focus when the user navigated. Redraws may replace its value until the user types again. */
let released = /** @type {Element | null} */ (null);
window.addEventListener("hashchange", (event) => {
  if (event.isTrusted) released = document.activeElement;
});
window.addEventListener("input", () => (released = null), { capture: true });

const isBeingEdited = (element) =>
  element === document.activeElement && element !== released && element.matches("input, textarea");

/**
 * @typedef {{tag: string, properties: Record<string, any>, children: any[]}} Description
 * @typedef {Description | Node | string | number | boolean | null | undefined | any[] | Function} Child A function
 *   stands for what it returns at each redraw.
 */

/**
 * Describes an element.
 *
 * Properties become attributes, with these exceptions: `key` identifies the element among its siblings; `onclick` and
 * the like are event handlers; `style` is an object; `created` is called with the new element.
 * @param {string} tag
 * @param {Record<string, any> | null} [properties]
 * @param {...Child} children
 * @returns {Description}
 */
export function h(tag, properties, ...children) {
  return { tag, properties: properties ?? {}, children };
}

/**
 * Updates the children of `parent` to match `children`. A DOM `Node` is inserted unchanged. An input field keeps its
 * text while it has the focus.
 * @param {Element} parent
 * @param {...Child} children
 */
export function render(parent, ...children) {
  const wanted = flattened(children).filter((child) => child != null && typeof child !== "boolean");
  const kept = new Set(
    wanted.map((child) => (child instanceof Node ? child : child.properties?.key)),
  );
  /** @type {Map<unknown, ChildNode>} */
  const keyed = new Map();
  for (const node of [...parent.childNodes]) {
    const key = identityOf(node);
    if (key === undefined) continue;
    if (kept.has(key)) keyed.set(key, node);
    else node.remove();
  }
  let next = parent.firstChild;
  for (const child of wanted) {
    const node = fit(parent, child, keyed, next);
    // Moving a node would make it lose the focus, so remove the nodes before it instead.
    if (node !== next && node.parentNode === parent && node.contains(document.activeElement)) {
      next = removeUntil(next, node);
    }
    if (node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
  removeUntil(next, null);
}

/** @returns {any[]} */
const flattened = (children) =>
  children
    .flat(Infinity)
    .flatMap((each) => (typeof each === "function" ? flattened([each()]) : each));

/** Removes a node and its following siblings up to `end`, which it keeps and returns. */
function removeUntil(node, end) {
  while (node && node !== end) {
    const following = node.nextSibling;
    node.remove();
    node = following;
  }
  return node;
}

/** Returns the identity of a node among its siblings, or undefined if it is matched by position. */
function identityOf(node) {
  if (node.nodeType === Node.TEXT_NODE) return undefined;
  return node[PROPERTIES] ? node[PROPERTIES].key : node;
}

/** Returns the DOM node for a child. An existing node is updated and reused if it matches. */
function fit(parent, child, keyed, next) {
  if (child instanceof Node) return child;
  if (typeof child !== "object" || child instanceof Number) {
    const text = String(child);
    if (next?.nodeType !== Node.TEXT_NODE) return document.createTextNode(text);
    if (next.data !== text) next.data = text;
    return next;
  }
  const { key } = child.properties;
  const old = key === undefined ? next : keyed.get(key);
  const fits = old?.[PROPERTIES] && old[PROPERTIES].key === key && old.localName === child.tag;
  const element = fits ? old : create(parent, child.tag);
  render(element, child.children);
  apply(element, child.properties);
  if (!fits) child.properties.created?.(element);
  return element;
}

function create(parent, tag) {
  const inSvg = parent.namespaceURI === SVG && parent.localName !== "foreignObject";
  const element =
    tag === "svg" || inSvg ? document.createElementNS(SVG, tag) : document.createElement(tag);
  element[PROPERTIES] = {};
  return element;
}

function apply(element, properties) {
  const before = element[PROPERTIES];
  if (properties.value !== before.value && isBeingEdited(element)) {
    // Keep the typed text, because the view's value may lag behind the keyboard. The view's value is applied at the
    // first redraw after the field has lost the focus.
    before.value = element.value;
    properties = { ...properties, value: element.value };
  }
  for (const name of Object.keys(before)) {
    if (!(name in properties)) set(element, name, null, before[name]);
  }
  for (const [name, value] of Object.entries(properties)) {
    if (value !== before[name]) set(element, name, value, before[name]);
  }
  element[PROPERTIES] = properties;
}

function set(element, name, value, before) {
  if (name === "key" || name === "created") return;
  if (name.startsWith("on")) {
    element[name] = value;
  } else if (name === "style") {
    for (const key of Object.keys(before ?? {})) element.style.removeProperty(key);
    for (const [key, each] of Object.entries(value ?? {})) element.style.setProperty(key, each);
  } else if (LIVE.has(name) && name in element) {
    element[name] = value ?? (name === "value" ? "" : false);
  } else if (value == null || (value === false && !name.startsWith("aria-"))) {
    element.removeAttribute(name);
  } else {
    element.setAttribute(name, value === true && !name.startsWith("aria-") ? "" : String(value));
  }
}

/**
 * Returns a function that calls `draw` once before the next frame, however often it is called.
 *
 * @param {() => void} draw
 */
export function oncePerFrame(draw) {
  let frame = 0;
  return () => {
    frame ||= requestAnimationFrame(() => {
      frame = 0;
      draw();
    });
  };
}

/** Returns the text content of element descriptions, leaving out buttons and table headers. */
export function textIn(child) {
  if (typeof child === "function") return textIn(child());
  if (Array.isArray(child)) return child.map(textIn).join("");
  if (child == null || typeof child === "boolean") return "";
  if (!child.tag) return String(child);
  return ["button", "thead"].includes(child.tag) ? "" : textIn(child.children);
}

const comparable = (text) => text.replace(/\s+/g, "").toLowerCase();

/**
 * Returns whether element descriptions contain a text. Ignores case, and also white space, which copying may change.
 * @param {Child} content
 * @param {string} text
 */
export const shows = (content, text) => comparable(textIn(content)).includes(comparable(text));
