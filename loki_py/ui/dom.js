/** Builds elements. Texts become text nodes, never markup. */

import { sortedBy } from "./sorting.js";

const SVG = "http://www.w3.org/2000/svg";

/** Return an element such as `el("a.link", {href: "/"}, "home")`; it may lack attributes. */
export function el(tag, ...given) {
  const [name, ...classes] = tag.split(".");
  return filled(document.createElement(name || "div"), classes, given);
}

/** Return an SVG element. */
export function svg(tag, ...given) {
  const [name, ...classes] = tag.split(".");
  return filled(document.createElementNS(SVG, name), classes, given);
}

function filled(made, classes, given) {
  const [props, ...children] = given[0]?.constructor === Object ? given : [{}, ...given];
  if (classes.length) made.setAttribute("class", classes.join(" "));
  for (const [name, value] of Object.entries(props)) {
    if (name.startsWith("on")) made.addEventListener(name.slice(2), value);
    else if (value === true) made.setAttribute(name, "");
    else if (value !== false && value != null) made.setAttribute(name, value);
  }
  made.append(...children.flat().filter((child) => child != null && child !== false));
  return made;
}

/** Return the element of the page with this id. */
export const byId = (id) => document.getElementById(id);

/** Return the input field of the page with this id. */
export const inputById = (id) => /** @type {HTMLInputElement} */ (byId(id));

/** Return a button. */
export const button = (text, onclick, props = {}) =>
  el("button", { type: "button", onclick, ...props }, text);

/** Return a button that looks like a link. */
export const link = (text, onclick, props = {}) =>
  button(text, onclick, { class: "link", ...props });

/** Return keys as they are printed on a keyboard. */
export const keys = (...names) => names.map((name) => el("kbd", name));

/** Return a table that a click on a heading sorts; the first column is text, others are numbers. */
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
    el("th", { scope: "col" }, head && link(head, () => sort(at))),
  );
  return el("table.data", el("thead", el("tr", cells)), body);
}

/** Show a warning below the query; an empty one removes it. */
export const warn = (text) => dispatchEvent(new CustomEvent("warning", { detail: text }));

/** Copy a text, and say so. */
export async function copy(text) {
  try {
    await navigator.clipboard.writeText(text);
    tell("Copied");
  } catch {
    tell("The browser does not let this page copy");
  }
}

let silence = 0;

/** Show a short message at the edge of the page, which screen readers read out. */
export function tell(text) {
  const place = byId("told");
  place.textContent = text;
  clearTimeout(silence);
  silence = setTimeout(() => (place.textContent = ""), 4000);
}
