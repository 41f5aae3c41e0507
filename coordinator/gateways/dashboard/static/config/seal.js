/**
 * Replaces a value in the editor's text by a sealed one. The secret exists only in the dialog's field, so it reaches
 * no node, draft or address.
 */

import { showDialog } from "../lib/dialog.js";
import { h, render } from "../lib/dom.js";
import { MASK } from "../lib/masking.js";
import { isPrivateKey, isSealed, readPublicKey, seal } from "../lib/sealing.js";
import { inLine } from "../lib/text.js";
import { formatOf } from "./names.js";

const QUOTED = String.raw`"(?:[^"\\]|\\.)*"|'(?:[^']|'')*'`;
/** Matches a line with one property whose value ends there. The groups are its start, name, and comma or comment. */
const LINE = new RegExp(
  String.raw`^(\s*(?:- +|export +)?(${QUOTED}|[^\s#"'{[:=][^\s:=]*)\s*[:=](?!//))\s*` +
    String.raw`(?:${QUOTED}|(?![\s"'[|>&*#]|\{(?!cipher\}))(?:(?!:\s|":).)*?)??(\s*,?|\s+#.*)$`,
);
/** The same for `.properties`, which has no quotes, and no comments after a value. */
const PROPERTIES_LINE = /^(\s*([^\s#!:=](?:[^\s:=\\]|\\.)*)\s*[:=] ?)(?:.*[^\\])?()$/;
const KEY_FILE_BYTES_MAX = 65_536;

/**
 * Finds the value in the cursor's line. Returns its name, and a function that returns the text with another value.
 * @param {string} key
 * @param {string} text
 * @param {number} cursor
 */
function placeAt(key, text, cursor) {
  const format = formatOf(key);
  if (!format) return { name: "", put: (value) => value };
  const lines = text.split("\n");
  const at = text.slice(0, cursor).split("\n").length - 1;
  const found = (format === "properties" ? PROPERTIES_LINE : LINE).exec(lines[at]);
  if (!found) {
    throw new Error(
      "First click into a line that has one property and its whole value. For a new property, type its name and the colon or equals sign.",
    );
  }
  const [, start, name, end] = found;
  const written = (value) =>
    format === "properties" ? value : `${format === "env" ? "" : " "}"${value}"`;
  // Outside JSON, a comma at the end belongs to the old value.
  const rest = format === "json" || end.includes("#") ? end : "";
  return { name, put: (value) => lines.with(at, start + written(value) + rest).join("\n") };
}

/** Throws an error that says what to do unless the fields have a secret and a public key. */
async function sealFields({ secret, pem }) {
  const key = await readPublicKey(pem.value);
  // A secret that is copied from a file or terminal often ends with a line break.
  const text = secret.value.replace(/\n$/, "");
  if (!text) throw new Error("Type or paste the secret.");
  if (text.includes(MASK)) throw new Error("This has a mask. Type or paste the real secret.");
  if (isSealed(text)) throw new Error("This value is sealed already. Paste it into the document.");
  return seal(text, key);
}

/**
 * Asks for a secret and a public key. Returns the text with the sealed value in the cursor's line, or null if the user
 * cancels. Throws an error that says what to do if nothing can be sealed there.
 *
 * @param {string} key
 * @param {string} text
 * @param {number} cursor
 * @param {{publicKey: string}} memory Keeps the public key for the next value of this document.
 */
export async function sealAt(key, text, cursor, memory) {
  if (!isSecureContext) {
    throw new Error(
      "Browsers encrypt only in pages from HTTPS or localhost. Open the dashboard that way, or use `coordctl config set --sealed`.",
    );
  }
  const { name, put } = placeAt(key, text, cursor);
  const fault = document.createElement("div");
  const complain = (message) =>
    render(fault, message && h("p", { class: "fault", role: "alert" }, message));
  const takeKey = (field, pem) => {
    const refused = isPrivateKey(pem);
    if (refused || field.value !== pem) field.value = refused ? "" : pem;
    // A browser may insert the last line break of a refused key afterwards, which must not remove the message.
    if (!pem.trim()) return;
    complain(
      refused && "This is a private key, which only programs need. Give the .pub file instead.",
    );
  };
  // No browser may remember such a field, or send it to a spelling service.
  const area = (properties) =>
    h("textarea", {
      rows: 3,
      autocomplete: "off",
      autocapitalize: "none",
      autocorrect: "off",
      spellcheck: "false",
      ...properties,
    });
  const draw = (close) =>
    h(
      "form",
      {
        class: "sealing",
        async onsubmit(event) {
          event.preventDefault();
          const { elements } = event.target;
          try {
            close(await sealFields(elements));
            memory.publicKey = elements.pem.value;
          } catch (error) {
            complain(/** @type {Error} */ (error).message);
          }
        },
      },
      h(
        "p",
        null,
        "This browser encrypts ",
        name ? ["the new value of ", h("code", null, inLine(name))] : "the new value",
        ". Afterwards, it can be read only with the private key.",
      ),
      // A field for passwords would drop the line breaks of a secret, and offer to store it.
      h("label", null, "Secret", area({ name: "secret", autofocus: true })),
      h("label", { class: "check" }, h("input", { type: "checkbox" }), "Show what I type"),
      h(
        "label",
        null,
        "File with the public key",
        h("input", {
          type: "file",
          async onchange({ target: { files, form } }) {
            takeKey(form.elements.pem, (await files[0]?.slice(0, KEY_FILE_BYTES_MAX).text()) ?? "");
          },
        }),
      ),
      h(
        "label",
        null,
        "Or paste the key",
        area({
          name: "pem",
          value: memory.publicKey,
          placeholder: "-----BEGIN PUBLIC KEY-----",
          oninput: ({ target }) => takeKey(target, target.value),
        }),
      ),
      fault,
      h(
        "footer",
        null,
        h("button", { type: "button", onclick: () => close() }, "Cancel"),
        h("button", { class: "primary" }, "Seal"),
      ),
    );
  const sealed = await showDialog("Seal a value", draw, { sticky: true });
  return sealed ? put(sealed) : null;
}
