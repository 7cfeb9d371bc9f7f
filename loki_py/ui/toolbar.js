/** The bar above the result: a tab for each view, and the options of the current view. */

import { button, byId, el } from "./dom.js";
import { isMetric } from "./logql.js";
import { go, state } from "./state.js";
import { rangeOf } from "./time.js";

const TABS = {
  lines: "Lines",
  changes: "What changed?",
  patterns: "Patterns",
  services: "Services",
  table: "Table",
  graph: "Graph",
};

/** Draw the toolbar; in a view without a tab, a Back button calls `onBack`. */
export function drawToolbar(view, query, onBack) {
  const tools = el("span", { id: "tools" }, toolsOf(view, query));
  byId("tabs").replaceChildren(...tabsOf(view, query, onBack), el("span.gap"), tools);
  // On a phone the bar scrolls. `scrollIntoView` would move the start of the tab order.
  const [bar, tab] = [byId("tabs"), byId(`tab-${view}`)];
  if (tab) bar.scrollLeft += tab.getBoundingClientRect().right - bar.getBoundingClientRect().right;
}

function tabsOf(view, query, onBack) {
  const title = {
    context: `Context in ${state.stream}`,
    trace: `Trace ${state.trace}`,
    live: "New lines",
    running: "Administration",
  }[view];
  if (title) return [button("‹ Back", onBack), el("b.title", title)];
  // Narrow windows show either the fields sidebar or the result, so a button toggles them.
  const fields = () => document.body.classList.toggle("with-fields");
  const tabs = (isMetric(query) ? ["graph", "table"] : Object.keys(TABS)).map((name) =>
    button(TABS[name], () => go({ view: name }), {
      id: `tab-${name}`,
      "aria-current": String(name === view),
    }),
  );
  return [button("Fields", fields, { id: "show-fields" }), ...tabs];
}

const chooseField = async (anchor, query, onField) =>
  (await import("./menus.js")).chooseField(anchor, query, onField);

const toggle = (text, key, value, other) =>
  button(text, () => go({ [key]: state[key] === value ? other : value }), {
    "aria-pressed": String(state[key] === value),
  });

function toolsOf(view, query) {
  const displayToggles = [toggle("Raw", "raw", "1", ""), toggle("Wrap", "wrap", "1", "")];
  if (view === "context") return [...displayToggles, button("More lines", null, { id: "widen" })];
  if (view === "trace") return displayToggles;
  if (view === "graph") {
    const graph = async (field) => go((await import("./units.js")).graphOf(field));
    const label = `${state.stat ? "percentiles of" : "by"} ${state.by.split("|")[0] || "level"} ▾`;
    const by = button(label, () => chooseField(by, query, graph));
    const bars = toggle("Bars", "shape", "bars", "lines");
    if (isMetric(query)) return [bars];
    return state.stat ? [by, ...groupingOf(query)] : [by, bars];
  }
  if (!["lines", "table"].includes(view) || isMetric(query)) return [];
  const download = async ({ currentTarget: anchor }) =>
    (await import("./download.js")).openDownload(anchor, query, rangeOf(state));
  return [
    toggle(state.order === "newest" ? "Newest first" : "Oldest first", "order", "oldest", "newest"),
    ...displayToggles,
    button("Download", download, { id: "download" }),
  ];
}

/** Return the buttons that choose and remove the field by which percentiles are grouped. */
function groupingOf(query) {
  const group = ({ name, source }) => go({ per: `${name}|${source}` });
  const per = button(`by ${state.per.split("|")[0] || "nothing"} ▾`, () =>
    chooseField(per, query, group),
  );
  return [
    per,
    Boolean(state.per) &&
      button("×", () => go({ per: "" }), { "aria-label": "Remove the grouping" }),
  ];
}
