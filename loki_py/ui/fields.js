/** The sidebar: labels and fields of the lines, with their top values and percentiles. */

import { valueFilterButton } from "./detail.js";
import { button, byId, el, inputById, link } from "./dom.js";
import { insightsOf, linesText, percentOf, sampleNote } from "./insights.js";
import { ALL, logPart } from "./logql.js";
import { go, state, storage } from "./state.js";
import { shortOf } from "./time.js";
import { amountsOf, graphOf, isMeasurement } from "./units.js";

export const VALUES_MAX = 6;
const FIELDS_MAX = 300;
const OPEN_VALUES_MAX = 20;
const host = byId("fields");
const filterInput = inputById("find-field");
/** @type {SampledField[]} */
let shown = [];

filterInput.addEventListener("input", filter);

/** Show the labels and fields of a query's lines.
 * @param {TimeRange} range
 */
export async function showFields(query, range, signal) {
  const limits = { limit: VALUES_MAX, field_limit: FIELDS_MAX };
  drawFields(await insightsOf("fields", logPart(query), range, signal, limits), query);
}

/** Draw the sampled fields of a query, which their buttons then extend. */
export function drawFields(found, query, remark = "") {
  shown = found.fields.slice(0, FIELDS_MAX);
  const opened = openedNames();
  const cut = shown.length === FIELDS_MAX && `only the ${FIELDS_MAX} most common fields`;
  const group = (title, isLabel) => {
    const own = shown.filter(({ source }) => (source === "label") === isLabel);
    const rows = own.map((field) =>
      fieldRow(field, opened.includes(field.name), found.sampled, () =>
        valuesOf(field, query, found.sampled),
      ),
    );
    return rows.length ? [el("h2", title), ...rows] : [];
  };
  host.replaceChildren(
    el("p.note.sample", [remark, sampleNote(found), cut].filter(Boolean).join(" · ")),
    ...group("Labels", true),
    ...group("Fields", false),
  );
  filter();
}

/** Return the names of the fields that the user left expanded.
 *
 * The default is the first label and the first parsed field that have few distinct values. */
function openedNames() {
  const few = shown.filter(({ distinct }) => distinct > 1 && distinct <= OPEN_VALUES_MAX);
  const defaults = ["label", "parsed"].flatMap(
    (wanted) => few.find(({ source }) => source === wanted)?.name ?? [],
  );
  return storage.get("opened", defaults);
}

/** @param {SampledField} field */
function fieldRow(field, isOpen, isSampled, content) {
  const props = {
    class: "column",
    title: "Show as a column",
    "aria-label": `Column ${field.name}`,
  };
  const column = button("▥", () => toggleColumn(field.name), props);
  const count = el(
    "span.note",
    { title: "Distinct values in the sample" },
    shortOf(field.distinct) + (isSampled ? "+" : ""),
  );
  const summary = el("summary", el("span", field.name), count);
  const row = el("details", { open: isOpen }, summary);
  summary.addEventListener("click", () => {
    const others = openedNames().filter((each) => each !== field.name);
    storage.set("opened", row.open ? others : [...others, field.name]);
  });
  row.addEventListener("toggle", () => row.append(content()), { once: true });
  return el("div.field", { "data-name": field.name }, row, column);
}

/** @param {SampledField} field */
function valuesOf(field, query, isSampled) {
  const bars = field.values.map(({ value, lines, share }) => {
    const bar = el("div.value", { title: `${value}\n${linesText(lines, isSampled)}` });
    bar.style.setProperty("--share", `${share * 100}%`);
    bar.append(
      el("b", value),
      valueFilterButton(field, value, true, query),
      valueFilterButton(field, value, false, query),
      el("span", percentOf(share, isSampled)),
    );
    return bar;
  });
  const graph = (text, isPercentiles) =>
    link(text, () =>
      go({ query: query === ALL ? "" : logPart(query), ...graphOf(field, isPercentiles) }),
    );
  const isMeasured = isMeasurement(field);
  const percentiles = Object.entries(field.percentiles ?? {}).map(([name, amount]) =>
    el("div", el("dt", name), el("dd", isSampled && "~", amountsOf(field)(amount))),
  );
  const isNumeric = percentiles.length > 0;
  return el(
    "div.values",
    bars,
    isNumeric && el("dl.percentiles", percentiles),
    el(
      "p.graphs",
      graph("Graph values", isMeasured),
      isNumeric && graph(isMeasured ? "Count by value" : "Graph percentiles", !isMeasured),
    ),
  );
}

function toggleColumn(name) {
  const columns = state.columns.split(",").filter(Boolean);
  const others = columns.filter((each) => each !== name);
  go({ columns: (others.length < columns.length ? others : [...columns, name]).join(",") });
}

function filter() {
  const wanted = filterInput.value.toLowerCase();
  for (const { parentElement: row } of host.querySelectorAll("details")) {
    row.hidden = !row.dataset.name.toLowerCase().includes(wanted);
  }
}
