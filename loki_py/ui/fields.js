/** The sidebar: labels and fields of the lines, with their top values and percentiles. */

import { valueFilterButton } from "./detail.js";
import { button, byId, el, inputById, link } from "./dom.js";
import { estimateOf, insightsOf, percentOf, sampleNote } from "./insights.js";
import { logPart } from "./logql.js";
import { go, state, storage } from "./state.js";
import { numberOf, shortOf, sizeOf } from "./time.js";

const VALUES_MAX = 6;
const FIELDS_MAX = 300;
const OPEN_VALUES_MAX = 20;
const AMOUNTS = {
  number: numberOf,
  bytes: sizeOf,
  duration: (s) => (s < 1 ? `${numberOf(s * 1e3)} ms` : `${numberOf(s)} s`),
};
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
  const found = await insightsOf("fields", logPart(query), range, signal, limits);
  shown = found.fields;
  const opened = openedNames();
  const group = (title, isLabel) => {
    const own = shown.filter(({ source }) => (source === "label") === isLabel);
    const rows = own.map((field) => fieldRow(field, opened.includes(field.name), found.sampled));
    return rows.length ? [el("h2", title), ...rows] : [];
  };
  host.replaceChildren(
    el("p.note.sample", sampleNote(found)),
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
function fieldRow(field, isOpen, isSampled) {
  const props = {
    class: "column",
    title: "Show as a column",
    "aria-label": `Column ${field.name}`,
  };
  const column = button("▥", () => toggleColumn(field.name), props);
  const count = el(
    "span.note",
    { title: "Distinct values in the sample" },
    shortOf(field.distinct),
  );
  const summary = el("summary", el("span", field.name), count);
  const row = el("details", { open: isOpen }, summary);
  summary.addEventListener("click", () => {
    const others = openedNames().filter((each) => each !== field.name);
    storage.set("opened", row.open ? others : [...others, field.name]);
  });
  row.addEventListener("toggle", () => row.append(valuesOf(field, isSampled)), { once: true });
  return el("div.field", { "data-name": field.name }, row, column);
}

/** @param {SampledField} field */
function valuesOf(field, isSampled) {
  const bars = field.values.map(({ value, lines, share }) => {
    const bar = el("div.value", { title: `${value}\n${estimateOf(lines, isSampled)} lines` });
    bar.style.setProperty("--share", `${share * 100}%`);
    bar.append(
      el("b", value),
      valueFilterButton(field, value, true),
      valueFilterButton(field, value, false),
      el("span", percentOf(share, isSampled)),
    );
    return bar;
  });
  const graph = (text, stat) =>
    link(text, () =>
      go({ view: "graph", query: logPart(state.query), by: `${field.name}|${field.source}`, stat }),
    );
  const percentiles = Object.entries(field.percentiles ?? {}).map(([name, amount]) =>
    el(
      "div",
      el("dt", name),
      el("dd", isSampled && "~", (AMOUNTS[field.type] ?? numberOf)(amount)),
    ),
  );
  const isNumeric = percentiles.length > 0;
  return el(
    "div.values",
    bars,
    isNumeric && el("dl.percentiles", percentiles),
    el("p.graphs", graph("Graph values", ""), isNumeric && graph("Graph percentiles", field.type)),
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
