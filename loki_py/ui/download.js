/** Downloads all matching lines as plain text, JSON lines or CSV. */

import { exportOf, isAborted } from "./api.js";
import { button, el, showToast } from "./dom.js";
import { fieldsIn } from "./parse.js";
import { item, openMenu } from "./popup.js";
import { counted } from "./time.js";

/** The number of entries that are printed at once. */
const PAGE = 5_000;
const OWN_COLUMNS = ["timestamp", "line"];

const entriesOf = (records) => records.map((record) => JSON.parse(record));

const FORMATS = {
  "Lines (.log)": {
    end: "log",
    print: (records) => entriesOf(records).map(({ line }) => `${line}\n`),
  },
  "JSON lines (.jsonl)": { end: "jsonl", print: (records) => records.map((text) => `${text}\n`) },
  "Table (.csv)": { end: "csv", print: (records, saved) => printTable(entriesOf(records), saved) },
};

/** Let the user choose a format, then save all lines of a query. */
export function openDownload(anchor, query, range) {
  const choices = Object.entries(FORMATS).map(([name, format]) =>
    item(name, () => save(query, range, format)),
  );
  openMenu(anchor, el("p.note", "Every line of the range"), ...choices);
}

/** Return a quoted CSV cell that spreadsheets do not evaluate as a formula. */
function cellOf(value) {
  const text = /^[=+\-@\t\r]/.test(value) && !/^-\d+(\.\d+)?$/.test(value) ? `'${value}` : value;
  return /[",\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}

const csvOf = (rows) =>
  rows.map((row) => `${row.map((cell) => cellOf(String(cell ?? ""))).join(",")}\r\n`);

/** Save rows of texts and numbers as a CSV file. */
export const saveTable = (name, rows) => saveFile(`${name}.csv`, csvOf(rows));

function saveFile(name, parts) {
  const href = URL.createObjectURL(new Blob(parts));
  el("a", { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 6e4);
}

/** Return an entry's labels, metadata and fields. As in LogQL, a taken name gets `_extracted`. */
function cellsOf({ line, labels, metadata }) {
  const cells = Object.create(null);
  for (let [name, value] of [labels, metadata, fieldsIn(line)].flatMap((each) =>
    Object.entries(each ?? {}),
  )) {
    while (name in cells || OWN_COLUMNS.includes(name)) name += "_extracted";
    cells[name] = value;
  }
  return cells;
}

/** Format entries as CSV. The first page of entries decides the columns.
 *
 * Fields that first appear on later pages go into the last column, as JSON. */
function printTable(entries, saved) {
  const all = entries.map(cellsOf);
  const isFirst = !saved.columns;
  saved.columns ??= [...new Set(all.flatMap(Object.keys))].sort();
  const { columns } = saved;
  const rows = entries.map((entry, at) => {
    const others = Object.entries(all[at]).filter(([name]) => !columns.includes(name));
    const more = others.length ? JSON.stringify(Object.fromEntries(others)) : "";
    return [entry.timestamp, entry.line, ...columns.map((name) => all[at][name] ?? ""), more];
  });
  const header = isFirst ? [[...OWN_COLUMNS, ...columns, "other fields"]] : [];
  return csvOf([...header, ...rows]);
}

async function save(query, range, { end, print }) {
  const controller = new AbortController();
  const [progress, saved, parts] = [el("span"), {}, []];
  const bar = el(
    "div.saving",
    { role: "status" },
    progress,
    button("Stop", () => controller.abort()),
  );
  document.body.append(bar);
  try {
    let [count, page] = [0, []];
    // Make a Blob of each page, because the browser can keep Blobs on disk instead of in memory.
    const keep = () => parts.push(new Blob(print(page.splice(0), saved)));
    const add = (records) => {
      count += records.length;
      page = page.concat(records);
      progress.textContent = counted(count, "line");
      if (page.length >= PAGE) keep();
    };
    const isPartial = await exportOf(query, range, add, controller.signal);
    keep();
    const time = new Date(range.fromMs).toISOString().slice(0, 16);
    saveFile(`logs-${time}${isPartial ? "-partial" : ""}.${end}`, parts);
    if (isPartial) showToast("The file is partial: lines may be missing");
  } catch (error) {
    showToast(isAborted(error) ? "Stopped" : error.message);
  } finally {
    bar.remove();
  }
}
