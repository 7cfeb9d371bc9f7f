/** Popups: dropdown menus and modal dialogs. */

import { button, el } from "./dom.js";

const OPTIONS_MAX = 200;

/** Open a menu below an element; clicking outside closes it. */
export function openMenu(anchor, ...children) {
  const menu = el("div.menu", { popover: "auto" }, ...children);
  menu.addEventListener("toggle", ({ newState }) => {
    if (newState === "closed") menu.remove();
  });
  document.body.append(menu);
  menu.showPopover();
  const place = anchor.getBoundingClientRect();
  const move = () => {
    const left = Math.min(place.left, innerWidth - menu.offsetWidth - 8);
    menu.style.left = `${Math.max(8, left)}px`;
    menu.style.top = `${Math.min(place.bottom + 4, innerHeight - menu.offsetHeight - 8)}px`;
  };
  move();
  new ResizeObserver(move).observe(menu); // options may arrive later
  menu.querySelector("input, button")?.focus();
  return menu;
}

/** Return a menu item that closes its menu when clicked. */
export const item = (text, onclick, ...more) =>
  button(
    [text, ...more],
    (event) => {
      closeMenu(event);
      onclick();
    },
    { class: "item" },
  );

const closeMenu = ({ target }) => target.closest(".menu")?.hidePopover();

/** Open a searchable picker; `load(typed)` returns the matching options.
 *
 * An option is {text, note} plus any other fields, which `onChoose` gets too. */
export function choose(anchor, { label, load, onChoose }) {
  const list = el("div.options", { "aria-label": label });
  const typed = el("input", { type: "search", placeholder: label, "aria-label": label });
  let latestRequestId = 0;
  const refresh = async () => {
    const requestId = ++latestRequestId;
    const options = await load(typed.value).catch((error) => [{ text: error.message }]);
    if (requestId !== latestRequestId) return;
    const shown = options
      .slice(0, OPTIONS_MAX)
      .map((option) =>
        item(option.text, () => onChoose(option), option.note && el("span.note", option.note)),
      );
    if (shown.length === OPTIONS_MAX)
      shown.push(el("p.note", `Only the first ${OPTIONS_MAX} are listed`));
    list.replaceChildren(...(shown.length ? shown : [el("p.note", "No matches")]));
  };
  let loading = refresh();
  typed.addEventListener("input", () => {
    loading = refresh();
  });
  typed.addEventListener("keydown", (event) => {
    if (event.key !== "Enter") return;
    event.preventDefault(); // it would also press the anchor, which gets the focus back
    loading.then(() => list.querySelector("button")?.click());
  });
  const menu = openMenu(anchor, typed, list);
  menu.addEventListener("keydown", moveFocus);
}

function moveFocus(event) {
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (!step) return;
  const stops = [...event.currentTarget.querySelectorAll("input, button")];
  stops[stops.indexOf(document.activeElement) + step]?.focus();
  event.preventDefault();
}

/** Open a modal dialog; resolves to the value of the clicked button, "" if dismissed.
 *
 * With `submit`, a button that has a value closes the dialog only if `submit()` resolves to true. */
export function openDialog(title, content, buttons = [["", "Close"]], submit = null) {
  const choices = buttons.map(([value, text]) =>
    value ? el("button.primary", { value }, text) : button(text, () => dialog.close("")),
  );
  const body = el("form", { method: "dialog" }, el("h2", title), content, el("p.buttons", choices));
  const dialog = el("dialog", { "aria-label": title }, body);
  body.addEventListener("submit", async (event) => {
    if (!submit) return;
    event.preventDefault();
    if (await submit()) dialog.close(event.submitter.value);
  });
  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) =>
    dialog.addEventListener("close", () => {
      dialog.remove();
      resolve(dialog.returnValue);
    }),
  );
}

/** Ask before an action that affects others; resolves to whether the user agreed. */
export async function confirmed(verb, what) {
  const buttons = [
    ["", "Cancel"],
    ["yes", verb],
  ];
  return Boolean(await openDialog(`${verb}?`, el("p", `${verb} ${what} for everyone?`), buttons));
}
