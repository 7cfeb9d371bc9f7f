/** Puts the page together: shows what its address says. */

import { isAborted, pointsOf } from "./api.js";
import { drawChips } from "./chips.js";
import { searchableFields } from "./complete.js";
import { detailOf } from "./detail.js";
import { byId, el, link } from "./dom.js";
import { listenToEditor, showQuery, typedQuery } from "./editor.js";
import { ALL, isMetric, placeOf } from "./logql.js";
import { item, openMenu } from "./popup.js";
import { showRange } from "./range.js";
import {
  applyLook,
  begun,
  list,
  readAround,
  readLines,
  rememberPosition,
  restorePosition,
} from "./reading.js";
import { translate } from "./search.js";
import { listenToKeys } from "./shortcuts.js";
import { go, onChange, remember, state } from "./state.js";
import {
  chooseCostLimit,
  clearSurvey,
  drawCost,
  drawCounts,
  isWanted,
  showBusy,
} from "./survey.js";
import { momentOf, rangeOf } from "./time.js";
import { drawToolbar } from "./toolbar.js";

const HEAD_START_MS = 300;
const REFRESH_MS_MIN = 1_000;
const [run, view, lineHost, overview] = ["run", "view", "lines", "services"].map(byId);
list.detailOf = detailOf;

let stop = begun?.stop ?? new AbortController();
let surveyed = "";
let session = null;
let refreshTimer = 0;
let viewBeforeContext = "lines";

/** Each view draws itself and may return statistics. Its module loads on first use. */
const VIEWS = {
  lines: readLines,
  table: async (query, range, signal) => {
    if (!isMetric(query)) return readLines(query, range, signal);
    const { series, stats } = await pointsOf(query, range, signal);
    view.replaceChildren((await import("./chart.js")).pointTable(series));
    return stats;
  },
  graph: async (query, range, signal) =>
    (await import("./graph.js")).drawGraph(view, query, range, signal),
  changes: async (query, range, signal) =>
    (await import("./changes.js")).drawChanges(view, query, range, signal),
  services: async (query, range, signal, host = view) =>
    (await import("./services.js")).drawServices(host, query, range, signal),
  patterns: async (query, range, signal) => {
    const count = await (await import("./patterns.js")).drawPatterns(view, query, range, signal);
    if (!signal.aborted) byId("tab-patterns").textContent = `Patterns ${count || ""}`;
  },
  context: async (_, __, signal) => {
    widen = await readAround(state, signal);
  },
  live: async (query, _, signal) =>
    (await import("./tail.js")).follow(list, byId("tools"), query, signal),
  running: async (_, range, signal) =>
    (await import("./running.js")).drawRunning(view, range, signal),
};
/** Views that have the histogram and the sidebar around them. */
const SURVEYED = ["lines", "table", "graph", "patterns", "changes", "services"];
/** Loads more lines into the context view. */
let widen = null;

const queryNow = () => state.query || ALL;
const isList = (name) =>
  ["lines", "context", "live"].includes(name) || (name === "table" && !isMetric(queryNow()));
const hasOverview = () => viewNow() === "lines" && !state.query;

function viewNow() {
  if (isMetric(queryNow()) && !["table", "running"].includes(state.view)) return "graph";
  return Object.hasOwn(VIEWS, state.view) ? state.view : "lines";
}

/** Show what the state says. `isFresh` repeats all requests; `given` is one already sent. */
async function show({ isFresh = false, given = null } = {}) {
  if (!given) stop.abort();
  stop = given?.stop ?? new AbortController();
  const { signal } = stop;
  const [query, name] = [queryNow(), viewNow()];
  draw(name);
  byId("wrong").hidden = true;
  if (lineHost.hidden) list.show([]);
  lineHost.hidden = !isList(name);
  view.hidden = isList(name);
  if (view.dataset.name !== name) view.replaceChildren();
  view.dataset.name = name;
  setBusy(true);
  try {
    if (name !== "context" && !isFresh && restorePosition(signal)) return;
    const range = given?.range ?? rangeOf(state);
    const key = JSON.stringify([
      state.tenant,
      query,
      state.from,
      state.to,
      state.zone,
      name === "changes",
    ]);
    const isSurvey = SURVEYED.includes(name) && (isFresh || key !== surveyed);
    if (isSurvey && key !== surveyed && !(await isWanted(query, range, signal)))
      return clearResults();
    // The lines have a head start before the histogram, which would slow them down.
    const answer = given?.answer ?? VIEWS[name](query, range, signal);
    await Promise.race([answer, new Promise((resolve) => setTimeout(resolve, HEAD_START_MS))]);
    const around = surround(query, range, signal, isSurvey);
    const stats = await answer;
    if (isList(name)) applyLook();
    if (isSurvey) remember(state.search || state.query);
    if (stats) await drawCost(stats, query, range, signal);
    else byId("cost").replaceChildren();
    await around;
    if (isSurvey && !signal.aborted) surveyed = key;
    if (stats && isList(name) && !list.entries.length) await explainNothing(query, signal);
  } catch (error) {
    if (!signal.aborted && !isAborted(error)) await fail(error);
  } finally {
    if (signal === stop.signal) setBusy(false);
  }
}

/** Draw the histogram, the services and the sidebar. Each reports its own failure in place. */
async function surround(query, range, signal, isSurvey) {
  const report = (host) => (error) => {
    if (!signal.aborted) host.replaceChildren(el("span.refused", error.message));
  };
  if (isSurvey) await drawCounts(query, range, signal).catch(report(byId("counts")));
  const fields = async () => (await import("./fields.js")).showFields(query, range, signal);
  await Promise.all([
    hasOverview() && VIEWS.services(query, range, signal, overview).catch(report(overview)),
    isSurvey && fields().catch(report(byId("fields"))),
  ]);
}

async function explainNothing(query, signal) {
  const hints = await import("./hints.js");
  if (signal.aborted) return;
  [view.hidden, lineHost.hidden, overview.hidden] = [false, true, true];
  // The search for lines at other times is a courtesy: limits may refuse it.
  await hints.explainNothing(view, query, refresh, signal).catch(() => {});
}

function setBusy(isBusy) {
  run.textContent = isBusy ? "Cancel" : "Run";
  showBusy(isBusy);
  clearTimeout(refreshTimer);
  const everyMs = -momentOf(`now-${state.refresh}`, 0);
  if (!isBusy && everyMs >= REFRESH_MS_MIN) refreshTimer = setTimeout(autoRefresh, everyMs);
}

/** Run the query again, unless that would take something away from the reader. */
function autoRefresh() {
  const isReading = isList(viewNow()) && (list.opened >= 0 || lineHost.scrollTop > 0);
  const isTyping = typedQuery() !== (state.search || state.query);
  const hasPopup = document.querySelector("dialog, .menu");
  if (document.hidden || isReading || isTyping || hasPopup || !SURVEYED.includes(viewNow()))
    setBusy(false);
  else refresh();
}

function clearResults() {
  stop.abort();
  surveyed = "";
  list.show([]);
  clearSurvey();
  for (const host of [view, overview, byId("fields")]) host.replaceChildren();
}

async function fail(error) {
  if (error.status === 401) return enter().then(() => show());
  const { hintFor } = await import("./hints.js");
  clearResults();
  if (!state.search) showQuery(state.query, placeOf(error.message, state.query));
  warn(error.message, el("span.note", ` ${hintFor(error.message)}`));
}

function warn(...message) {
  byId("wrong").replaceChildren(...message);
  byId("wrong").hidden = !message[0];
}

function draw(name) {
  showQuery(state.search || state.query);
  showRange();
  drawChips(state.query, (query) => go({ query }));
  const edit = link("Edit as LogQL", () => go({ search: "" }));
  byId("translation").replaceChildren(el("code", state.query), " ", edit);
  byId("translation").hidden = !state.search;
  document.title = `${state.search || state.query || "All lines"} · loki_py`;
  document.body.dataset.view = name;
  overview.hidden = !hasOverview();
  byId("live").setAttribute("aria-pressed", String(name === "live"));
  drawToolbar(name, queryNow(), leaveView);
  byId("widen")?.addEventListener("click", async () => {
    widen = await widen?.();
  });
}

async function runQuery() {
  const typed = typedQuery().trim();
  showBusy(true);
  const query = await translate(typed, searchableFields);
  showBusy(false);
  if (typed !== typedQuery().trim()) return;
  const search = query === typed ? "" : typed;
  if (query === state.query && search === state.search) return refresh();
  go({ query, search, view: ["running", "context"].includes(state.view) ? "lines" : state.view });
}

async function enter() {
  session = await (await import("./login.js")).enter();
}

const refresh = () => show({ isFresh: true });
const openViews = async () => (await import("./views.js")).openViews();
const leaveView = () =>
  go({ view: state.view === "context" ? viewBeforeContext : "lines", line: "", stream: "" });
const toggleLive = () => (state.view === "live" ? leaveView() : go({ view: "live" }));

function openMore() {
  openMenu(
    byId("more"),
    item("Saved views and history", openViews),
    item("The store: streams, limits, deletes…", () => go({ view: "running" })),
    item("Confirm expensive queries…", () => setTimeout(chooseCostLimit)),
    item("API reference", () => open("docs", "_blank", "noopener")),
    session?.name &&
      item(`Log out ${session.name}`, async () => (await import("./login.js")).leave()),
  );
}

onChange((before) => {
  const changed = Object.keys(state).filter((name) => state[name] !== before[name]);
  const isLook =
    changed.length && changed.every((name) => ["wrap", "raw", "columns", "search"].includes(name));
  if (state.view === "context" && SURVEYED.includes(before.view)) {
    viewBeforeContext = before.view;
    if (isList(before.view)) rememberPosition(before);
  }
  if (changed.includes("tenant")) enter().then(() => show());
  else if (!isLook) show();
  else {
    if (state.view !== "live") draw(viewNow());
    applyLook();
  }
});
addEventListener("warning", ({ detail }) => warn(detail));
listenToEditor(runQuery);
listenToKeys({ toggleLive, refresh, openViews, leaveView });
run.addEventListener("click", () => (run.textContent === "Cancel" ? stop.abort() : runQuery()));
byId("live").addEventListener("click", toggleLive);
byId("more").addEventListener("click", openMore);
// Most stores ask for no token: the lines are there before it is known who reads.
show({ given: begun }).then(() => session ?? enter());
