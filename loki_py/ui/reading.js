/** Loads log lines into the list: the first page at startup, further pages on scroll. */

import { isAborted, linesOf, placeOf, requestLoki } from "./api.js";
import { byId, el, link, showToast, warn } from "./dom.js";
import { LineList } from "./lines.js";
import { ALL, highlightRegexOf, isMetric, partsOf } from "./logql.js";
import { cellValue, defaultColumns } from "./parse.js";
import { sortedBy } from "./sorting.js";
import { go, state } from "./state.js";
import { countOf, nsOf, rangeOf } from "./time.js";

/** Page sizes: the first page is small so that it arrives quickly. */
const FIRST_LINES = 300;
const MORE_LINES = 2_000;
const SORTED_LINES = 5_000;

/** The line list that the lines, table, context and live views share. */
export const list = new LineList(byId("lines"));

/** Return whether a query is cheap at any data volume: a bare selector without stages. */
export const isCheap = (query) => !partsOf(query)?.stages.length && !isMetric(query);

/** Return the page size `wanted`, capped by the tenant's limit on entries per query. */
async function pageLines(wanted = MORE_LINES) {
  const { limits = {} } = await requestLoki("drilldown-limits").catch(() => ({}));
  return Math.min(wanted, limits.max_entries_limit_per_query || wanted);
}

list.onOpen = (entry) => {
  if (["lines", "table"].includes(state.view))
    go({ open: entry?.id ?? "" }, { replace: true, isQuiet: true });
};
list.onSort = (name) => go({ sort: { [`-${name}`]: name, [name]: "" }[state.sort] ?? `-${name}` });

/** Apply the columns, the wrapping and the raw mode of the state to the list. */
export function applyDisplayOptions() {
  const chosen = state.columns.split(",").filter(Boolean);
  const usesDefaults = state.view === "table" && !chosen.length;
  const columns = usesDefaults ? tableColumns : chosen;
  list.setDisplayOptions({
    columns,
    isWrapped: Boolean(state.wrap),
    isRaw: Boolean(state.raw),
    sort: state.sort,
  });
}

/** The table's columns if the user has not chosen any. */
let tableColumns = [];
/** The query whose lines the list shows, where its next page begins, and its warning. */
let paging = null;
/** The list position to restore when the user leaves the context view. */
let saved = null;

/** Show the lines of a query; return its statistics.
 * @param {string} query
 * @param {TimeRange} range
 */
export async function readLines(query, { fromMs, toMs }, signal) {
  const isSorted = Boolean(state.sort) && (state.view === "table" || Boolean(state.columns));
  const limit = isSorted ? await pageLines(SORTED_LINES) : FIRST_LINES;
  const page = {
    start: nsOf(fromMs),
    end: nsOf(toMs),
    limit,
    isNewestFirst: state.order === "newest",
  };
  let found = await linesOf(query, page, signal);
  const isOpened = (entry) => entry.id === state.open;
  let cut = null;
  const opened = placeOf(state.open);
  if (opened.at && !isSorted && !found.entries.some(isOpened)) {
    const from = await linesOf(query, { ...pageFrom(opened.ns, page), at: opened.at }, signal);
    if (from.entries.some(isOpened)) {
      found = from;
      const top = link(`Show the ${state.order} lines`, () => go({ open: "" }));
      cut = el("span", "The list begins at the opened line. ", top);
    }
  }
  let { entries, next, stats } = found;
  tableColumns = state.view === "table" ? defaultColumns(entries) : [];
  paging = { query, page, after: next, warning: cut };
  if (isSorted) {
    const name = state.sort.replace(/^-/, "");
    entries = sortedBy(entries, (entry) => cellValue(entry, name), name !== state.sort);
    const warning = `Only the ${state.order} ${countOf(limit)} lines are sorted. Narrow the range or the query to sort all.`;
    paging = { warning: next && warning };
  }
  list.show(entries, { highlight: highlightRegexOf(query) });
  applyDisplayOptions();
  list.choose(entries.findIndex(isOpened), { isOpen: true });
  loadOnScroll(signal);
  return stats;
}

/** Return the page that starts at `ns`, widening the range if `ns` is no longer inside it. */
function pageFrom(ns, page) {
  const after = BigInt(ns) + 1n;
  return page.isNewestFirst
    ? { ...page, start: BigInt(page.start) < after ? page.start : ns, end: `${after}` }
    : { ...page, start: ns, end: BigInt(page.end) > after ? page.end : `${after}` };
}

function loadOnScroll(signal) {
  const own = paging;
  if (own.warning) warn(own.warning);
  let isLoading = false;
  list.onEnd = async () => {
    if (isLoading || !own.after || signal.aborted) return;
    isLoading = true;
    try {
      const page = { ...own.page, after: own.after, limit: await pageLines() };
      const { entries, next } = await linesOf(own.query, page, signal);
      own.after = next;
      isLoading = false;
      list.add(entries);
    } catch (error) {
      if (!isAborted(error)) showToast(error.message);
    }
  };
}

const resultKey = ({ tenant, query, from, to, view, order, sort }) =>
  JSON.stringify([tenant, query, from, to, view, order, sort]);

/** Save the list's lines and position before the context view opens.
 *
 * `before` is the UI state for which these lines were loaded. */
export function rememberPosition(before) {
  saved = paging && { key: resultKey(before), position: list.position() };
}

/** Restore the remembered list if it belongs to the current state; return whether it did. */
export function restorePosition(signal) {
  const position = saved?.key === resultKey(state) && saved.position;
  saved = null;
  if (!position) return false;
  applyDisplayOptions();
  list.restore(position);
  loadOnScroll(signal);
  return true;
}

/** The first query, sent before the other modules load; null if `app.js` must send it. */
export const initialLoad = beginReading();

function beginReading() {
  const query = state.query || ALL;
  if (state.view !== "lines" || !isCheap(query)) return null;
  try {
    const [range, controller] = [rangeOf(state), new AbortController()];
    const result = readLines(query, range, controller.signal);
    result.catch(() => {}); // `app.js` awaits the promise and reports the error
    return { range, controller, result };
  } catch {
    return null;
  }
}
