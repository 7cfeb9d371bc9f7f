/** Downloads all matching lines as plain text, JSON lines or CSV. */

import { isAborted, linesAfter, linesOf } from "./api.js";
import { button, el, showToast } from "./dom.js";
import { fieldsIn } from "./parse.js";
import { item, openMenu } from "./popup.js";
import { pageLines } from "./reading.js";
import { countOf, msOf, nsOf } from "./time.js";

const PAGE = 5_000;
const isoTimestampOf = ({ ns }) =>
  `${new Date(msOf(ns)).toISOString().slice(0, -1)}${ns.slice(-6)}Z`;

const FORMATS = {
  "Lines (.log)": { end: "log", print: (entries) => entries.map(({ line }) => `${line}\n`) },
  "JSON lines (.jsonl)": {
    end: "jsonl",
    print: (entries) =>
      entries.map((entry) => {
        const { line, stream, metadata, parsed } = entry;
        return `${JSON.stringify({ timestamp: isoTimestampOf(entry), line, labels: stream, metadata, parsed })}\n`;
      }),
  },
  "Table (.csv)": { end: "csv", print: printTable },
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
  const all = entries.map(({ line, stream, metadata, parsed }) =>
    Object.assign({}, stream, metadata, fieldsIn(line), parsed),
  );
  const isFirst = !saved.columns;
  saved.columns ??= [...new Set(all.flatMap(Object.keys))].sort();
  const { columns } = saved;
  const rows = entries.map((entry, at) => {
    const others = Object.entries(all[at]).filter(([name]) => !columns.includes(name));
    const more = others.length ? JSON.stringify(Object.fromEntries(others)) : "";
    return [isoTimestampOf(entry), entry.line, ...columns.map((name) => all[at][name] ?? ""), more];
  });
  const header = isFirst ? [["timestamp", "line", ...columns, "other fields"]] : [];
  return [...header, ...rows].map((row) => `${row.map(cellOf).join(",")}\r\n`);
}

async function save(query, { fromMs, toMs }, { end, print }) {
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
    const range = { start: nsOf(fromMs), end: nsOf(toMs), limit: await pageLines(PAGE) };
    let [count, page] = [0, await linesOf(query, range, controller.signal)];
    let { isPartial } = page;
    while (page.entries.length) {
      count += page.entries.length;
      progress.textContent = `${countOf(count)} lines`;
      // Make a Blob of each page, because the browser can keep Blobs on disk instead of in memory.
      parts.push(new Blob(print(page.entries, saved)));
      if (page.isLast || page.entries.length < range.limit / 2) break;
      page = await linesAfter(page.entries, query, range, controller.signal);
      isPartial ||= page.isPartial;
    }
    const blobUrl = URL.createObjectURL(new Blob(parts));
    el("a", {
      href: blobUrl,
      download: `logs-${new Date(fromMs).toISOString().slice(0, 16)}${isPartial ? "-partial" : ""}.${end}`,
    }).click();
    if (isPartial) showToast("The file is partial: lines may be missing");
    setTimeout(() => URL.revokeObjectURL(blobUrl), 6e4);
  } catch (error) {
    showToast(isAborted(error) ? "Stopped" : error.message);
  } finally {
    bar.remove();
  }
}
