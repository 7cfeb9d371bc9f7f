/** DOM helpers. Strings become text nodes, never markup. */

import { sortedBy } from "./sorting.js";

const SVG = "http://www.w3.org/2000/svg";

/** Return an element such as `el("a.link", {href: "/"}, "home")`; attributes are optional. */
export function el(tag, ...args) {
  const [name, ...classes] = tag.split(".");
  return populate(document.createElement(name || "div"), classes, args);
}

/** Return an SVG element. */
export function svg(tag, ...args) {
  const [name, ...classes] = tag.split(".");
  return populate(document.createElementNS(SVG, name), classes, args);
}

function populate(element, classes, args) {
  const [props, ...children] = args[0]?.constructor === Object ? args : [{}, ...args];
  if (classes.length) element.setAttribute("class", classes.join(" "));
  for (const [name, value] of Object.entries(props)) {
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (value === true) element.setAttribute(name, "");
    else if (value !== false && value != null) element.setAttribute(name, value);
  }
  element.append(...children.flat().filter((child) => child != null && child !== false));
  return element;
}

/** Return the element with this id. */
export const byId = (id) => document.getElementById(id);

/** Return the input element with this id. */
export const inputById = (id) => /** @type {HTMLInputElement} */ (byId(id));

/** Return a button. */
export const button = (text, onclick, props = {}) =>
  el("button", { type: "button", onclick, ...props }, text);

/** Return a button that looks like a link. */
export const link = (text, onclick, props = {}) =>
  button(text, onclick, { class: "link", ...props });

/** Return a `<kbd>` element for each key name. */
export const keys = (...names) => names.map((name) => el("kbd", name));

/** Return the parts of a text, with those between backticks as `<code>` elements. */
export const withCode = (text) =>
  text.split("`").map((part, at) => (at % 2 ? el("code", part) : part));

/** Return text that only screen readers get, such as the heading of a column of buttons. */
export const spoken = (text) => el("span.spoken", text);

/** Return a table that is sortable by its headings. The first column is text, the rest numbers. */
export function tableOf(heads, rows) {
  const body = el(
    "tbody",
    rows.map((row) =>
      el(
        "tr",
        row.map((cell) => el("td", cell)),
      ),
    ),
  );
  const sort = (at) => {
    const order = cells[at].ariaSort;
    const isDescending = order ? order === "ascending" : at > 0;
    for (const cell of cells) cell.ariaSort = null;
    cells[at].ariaSort = isDescending ? "descending" : "ascending";
    body.append(...sortedBy([...body.rows], (row) => row.cells[at].textContent, isDescending));
  };
  const cells = heads.map((head, at) =>
    el("th", { scope: "col" }, typeof head === "string" ? link(head, () => sort(at)) : head),
  );
  return el("table.data", el("thead", el("tr", cells)), body);
}

/** Show a warning below the query; an empty text removes the current warning. */
export const warn = (text) => dispatchEvent(new CustomEvent("warning", { detail: text }));

/** Copy text to the clipboard and report the outcome in a toast. */
export async function copy(text) {
  try {
    await navigator.clipboard.writeText(text);
    showToast("Copied");
  } catch {
    showToast("The browser denied access to the clipboard");
  }
}

let toastTimer = 0;

/** Show a short toast message, which screen readers announce. */
export function showToast(text) {
  const toast = byId("told");
  toast.textContent = text;
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => (toast.textContent = ""), 4000);
}

/** Quote a string for a shell command that the user copies. */
export const shell = (text) => `'${String(text).replaceAll("'", `'\\''`)}'`;
