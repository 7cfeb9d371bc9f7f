/** The time range picker, with the time zone and auto-refresh controls. */

import { byId, el } from "./dom.js";
import { item, openMenu } from "./popup.js";
import { DEFAULTS, go, state } from "./state.js";
import { clockOf, dayOf, RANGES, rangeName, rangeOf, zoneName } from "./time.js";

const button = byId("range");
const REFRESHES = ["", "5s", "30s", "1m", "5m"];
button.addEventListener("click", open);
byId("zone").addEventListener("click", () => go({ zone: state.zone === "utc" ? "" : "utc" }));
byId("refresh").addEventListener("click", () => {
  const choice = (refresh) =>
    item(refresh ? `Refresh every ${refresh}` : "No auto-refresh", () => go({ refresh }));
  openMenu(byId("refresh"), REFRESHES.map(choice));
});

/** Show the range, the time zone and the refresh interval on their buttons. */
export function showRange() {
  button.textContent = `${rangeName(state)} ▾`;
  byId("zone").textContent = zoneName();
  byId("zone").title = state.zone === "utc" ? "Show local time" : "Show UTC";
  byId("refresh").textContent = `↻ ${state.refresh}`.trim();
}

/** Replace a range that cannot be shown by the default one; return why, or else "". */
export function resetInvalidRange() {
  try {
    rangeOf(state);
    return "";
  } catch (error) {
    go({ from: DEFAULTS.from, to: DEFAULTS.to }, { replace: true, isQuiet: true });
    return `${error.message} This is the last hour instead.`;
  }
}

/** Set the page's time range to these two timestamps. */
export const goTo = (fromMs, toMs) => go({ from: String(fromMs), to: String(toMs) });

/** Shift the range back (-1) or forward (1) by half its length. */
export function shiftRange(by) {
  const { fromMs, toMs } = rangeOf(state);
  const half = by * Math.round((toMs - fromMs) / 2);
  goTo(fromMs + half, toMs + half);
}

/** Scale the range around its centre by the factor `times`. */
export function scaleRange(times) {
  const { fromMs, toMs } = rangeOf(state);
  const more = Math.round(((times - 1) * (toMs - fromMs)) / 2);
  goTo(fromMs - more, toMs + more);
}

function open() {
  const { fromMs, toMs } = rangeOf(state);
  const field = (name, ms) =>
    el(
      "label",
      name,
      el("input", { type: "datetime-local", step: 1, value: `${dayOf(ms)}T${clockOf(ms)}` }),
    );
  const [from, to] = [field("From", fromMs), field("To", toMs)];
  const problem = el("span.problem", { role: "alert" });
  const form = el(
    "form.dates",
    from,
    to,
    el("span.note", zoneName()),
    problem,
    el("button.primary", "Show"),
  );
  const at = (label) =>
    Date.parse(label.querySelector("input").value + (state.zone === "utc" ? "Z" : ""));
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    problem.textContent = at(from) < at(to) ? "" : "From must be a time before To.";
    if (problem.textContent) return;
    goTo(at(from), at(to));
    menu.hidePopover();
  });
  const choices = RANGES.map((range) => {
    const chosen = { from: `now-${range}`, to: "now" };
    return item(rangeName(chosen), () => go(chosen));
  });
  const moves = [
    item("‹ Earlier", () => shiftRange(-1)),
    item("Zoom out", () => scaleRange(2)),
    item("Later ›", () => shiftRange(1)),
  ];
  const menu = openMenu(button, el("div.grid", choices), el("div.moves", moves), form);
}
