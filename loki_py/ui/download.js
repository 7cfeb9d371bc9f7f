/** Downloads all matching lines as plain text, JSON lines or CSV. */

import { exportOf, isAborted } from "./api.js";
import { button, el, showToast } from "./dom.js";
import { fieldsIn } from "./parse.js";
import { item, openMenu } from "./popup.js";
import { countOf } from "./time.js";

/** The number of entries that are printed at once. */
const PAGE = 5_000;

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
export function cellOf(value) {
  const text = /^[=+\-@\t\r]/.test(value) && !/^-\d+(\.\d+)?$/.test(value) ? `'${value}` : value;
  return /[",\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}

/** Format entries as CSV. The first page of entries decides the columns.
 *
 * Fields that first appear on later pages go into the last column, as JSON. */
function printTable(entries, saved) {
  const all = entries.map(({ line, labels, metadata }) =>
    Object.assign({}, fieldsIn(line), labels, metadata),
  );
  const isFirst = !saved.columns;
  saved.columns ??= [...new Set(all.flatMap(Object.keys))].sort();
  const { columns } = saved;
  const rows = entries.map((entry, at) => {
    const others = Object.entries(all[at]).filter(([name]) => !columns.includes(name));
    const more = others.length ? JSON.stringify(Object.fromEntries(others)) : "";
    return [entry.timestamp, entry.line, ...columns.map((name) => all[at][name] ?? ""), more];
  });
  const header = isFirst ? [["timestamp", "line", ...columns, "other fields"]] : [];
  return [...header, ...rows].map((row) => `${row.map(cellOf).join(",")}\r\n`);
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
      progress.textContent = `${countOf(count)} lines`;
      if (page.length >= PAGE) keep();
    };
    const isPartial = await exportOf(query, range, add, controller.signal);
    keep();
    const blobUrl = URL.createObjectURL(new Blob(parts));
    el("a", {
      href: blobUrl,
      download: `logs-${new Date(range.fromMs).toISOString().slice(0, 16)}${isPartial ? "-partial" : ""}.${end}`,
    }).click();
    if (isPartial) showToast("The file is partial: lines may be missing");
    setTimeout(() => URL.revokeObjectURL(blobUrl), 6e4);
  } catch (error) {
    showToast(isAborted(error) ? "Stopped" : error.message);
  } finally {
    bar.remove();
  }
}
