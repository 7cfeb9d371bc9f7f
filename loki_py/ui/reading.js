/** Fills the list with lines: at once with those of the first view, then as the reader scrolls. */

import { askLoki, isAborted, keyOf, linesAfter, linesOf } from "./api.js";
import { byId, tell, warn } from "./dom.js";
import { LineList } from "./lines.js";
import { ALL, isMetric, partsOf, soughtBy } from "./logql.js";
import { cellValue, usualColumns } from "./parse.js";
import { sortedBy } from "./sorting.js";
import { go, state } from "./state.js";
import { countOf, nsOf, rangeOf } from "./time.js";

/** Lines of the first answer, which is to be quick, and of each that follows. */
const FIRST_LINES = 300;
const MORE_LINES = 2_000;
const SORTED_LINES = 5_000;
const HASHED_CHARS_MAX = 2_000;

/** The list that all views of lines share. */
export const list = new LineList(byId("lines"));

/** Return whether an answer comes quickly, whatever there is: the newest lines of streams. */
export const isQuick = (query) => !partsOf(query)?.stages.length && !isMetric(query);

/** Return the most lines that the tenant gets at once. */
export async function pageLines(wanted = MORE_LINES) {
  const { limits = {} } = await askLoki("drilldown-limits").catch(() => ({}));
  return Math.min(wanted, limits.max_entries_limit_per_query || wanted);
}

/** Return what names an entry in the address: its time, and a hash for entries that share it. */
function idOf(entry) {
  let hash = 0;
  for (const letter of keyOf(entry).slice(0, HASHED_CHARS_MAX))
    hash = (Math.imul(hash, 31) + letter.codePointAt(0)) >>> 0;
  return `${entry.ns}-${hash.toString(36)}`;
}

list.onOpen = (entry) => {
  if (["lines", "table"].includes(state.view))
    go({ open: entry ? idOf(entry) : "" }, { replace: true, isQuiet: true });
};
list.onSort = (name) => go({ sort: { [`-${name}`]: name, [name]: "" }[state.sort] ?? `-${name}` });

/** Apply the columns, the wrapping and the raw mode of the state to the list. */
export function applyLook() {
  const chosen = state.columns.split(",").filter(Boolean);
  const isUsual = state.view === "table" && !chosen.length;
  const columns = isUsual ? tableColumns : chosen;
  list.look({
    columns,
    isWrapped: Boolean(state.wrap),
    isRaw: Boolean(state.raw),
    sort: state.sort,
  });
}

/** The columns of a table for which the reader has chosen none. */
let tableColumns = [];
/** The query of the list, and whether it has further pages. */
let paging = null;
/** Where the reader was before the context view. */
let saved = null;

/** Show the lines of a query; return what they cost.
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
  let { entries, stats } = await linesOf(query, page, signal);
  const [, openNs] = /^(\d+)-/.exec(state.open) ?? [];
  const isOpened = (entry) => entry.ns === openNs && idOf(entry) === state.open;
  if (openNs && !isSorted && !entries.some(isOpened)) {
    const from = await linesOf(query, pageFrom(openNs, page), signal);
    if (from.entries.some(isOpened)) {
      entries = from.entries;
      tell("The list begins at the opened line");
    }
  }
  const isFull = entries.length >= limit;
  tableColumns = state.view === "table" ? usualColumns(entries) : [];
  if (isSorted) {
    const name = state.sort.replace(/^-/, "");
    entries = sortedBy(entries, (entry) => cellValue(entry, name), name !== state.sort);
    if (isFull)
      warn(
        `Only the ${state.order} ${countOf(limit)} lines are sorted. Narrow the range or the query to sort all.`,
      );
  }
  list.show(entries, { sought: soughtBy(query) });
  applyLook();
  list.choose(entries.findIndex(isOpened), { isOpen: true });
  paging = { query, page, hasMore: isFull && !isSorted };
  loadOnScroll(signal);
  return stats;
}

/** Return the page that begins at a time, even if a relative range has moved past it. */
function pageFrom(ns, page) {
  const after = BigInt(ns) + 1n;
  return page.isNewestFirst
    ? { ...page, start: BigInt(page.start) < after ? page.start : ns, end: `${after}` }
    : { ...page, start: ns, end: BigInt(page.end) > after ? page.end : `${after}` };
}

function loadOnScroll(signal) {
  const own = paging;
  let isLoading = false;
  list.onEnd = async () => {
    if (isLoading || !own.hasMore || signal.aborted) return;
    isLoading = true;
    try {
      const next = await linesAfter(
        list.entries,
        own.query,
        { ...own.page, limit: await pageLines() },
        signal,
      );
      own.hasMore = !next.isLast;
      isLoading = false;
      list.add(next.entries);
    } catch (error) {
      if (!isAborted(error)) tell(error.message);
    }
  };
}

const resultKey = ({ tenant, query, from, to, view, order, sort }) =>
  JSON.stringify([tenant, query, from, to, view, order, sort]);

/** Remember the list of the state `before`, which the context view is about to replace. */
export function rememberPosition(before) {
  saved = paging && { key: resultKey(before), position: list.position() };
}

/** Show the remembered list if the state is its own again; return whether it was. */
export function restorePosition(signal) {
  const position = saved?.key === resultKey(state) && saved.position;
  saved = null;
  if (!position) return false;
  applyLook();
  list.restore(position);
  loadOnScroll(signal);
  return true;
}

const AROUND_MS = 864e5;
const AROUND_LINES = 30;

/** Show the lines of one stream before and after one of them, the oldest first. */
export async function readAround({ stream, line }, signal, limit = AROUND_LINES) {
  const aroundNs = BigInt(nsOf(AROUND_MS));
  const [from, to] = [BigInt(line) - aroundNs, BigInt(line) + aroundNs];
  const [before, after] = await Promise.all([
    linesOf(stream, { start: `${from}`, end: line, limit, isNewestFirst: true }, signal),
    linesOf(stream, { start: line, end: `${to}`, limit: limit + 1 }, signal),
  ]);
  list.onEnd = () => {};
  list.show([...before.entries.reverse(), ...after.entries], { sought: null });
  list.choose(before.entries.length, { isOpen: false });
  list.bring(Math.max(0, before.entries.length - 8));
  return () => readAround({ stream, line }, signal, limit * 4);
}

/** What was asked for before the rest of the page was there; null if that has to decide. */
export const begun = beginReading();

function beginReading() {
  const query = state.query || ALL;
  if (state.view !== "lines" || !isQuick(query)) return null;
  try {
    const [range, stop] = [rangeOf(state), new AbortController()];
    const answer = readLines(query, range, stop.signal);
    answer.catch(() => {}); // whoever takes it is told
    return { range, stop, answer };
  } catch {
    return null;
  }
}
