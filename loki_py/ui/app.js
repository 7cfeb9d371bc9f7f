/** The entry point of the web UI: renders the page for the state that the URL holds. */

import { isAborted, pointsOf } from "./api.js";
import { drawChips } from "./chips.js";
import { searchableFields } from "./complete.js";
import { detailOf } from "./detail.js";
import { byId, el, link, showToast } from "./dom.js";
import { listenToEditor, showQuery, typedQuery } from "./editor.js";
import { ALL, errorSpanOf, isMetric } from "./logql.js";
import { forgetChoice, isMarked, offerFor, unmark } from "./partial.js";
import { item, openMenu } from "./popup.js";
import { resetInvalidRange, showRange } from "./range.js";
import {
  applyDisplayOptions,
  initialLoad,
  list,
  readLines,
  rememberPosition,
  restorePosition,
} from "./reading.js";
import { translate } from "./search.js";
import { listenToKeys } from "./shortcuts.js";
import { addToHistory, go, onChange, state, VIEWS_OF_A_LINE } from "./state.js";
import {
  chooseCostLimit,
  clearHistogram,
  confirmIfExpensive,
  drawCost,
  drawCounts,
  showBusy,
} from "./survey.js";
import { parseTime, rangeOf } from "./time.js";
import { drawToolbar } from "./toolbar.js";

const HEAD_START_MS = 300;
const REFRESH_MS_MIN = 1_000;
const [run, view, lineHost, overview] = ["run", "view", "lines", "services"].map(byId);
list.detailOf = detailOf;

let controller = initialLoad?.controller ?? new AbortController();
let panelsKey = "";
let session = null;
let latestLogin = null;
let refreshTimer = 0;
let viewBeforeContext = "lines";
/** Whether the view shows the result of the current state, whatever the panels show. */
let isCurrent = false;

/** Maps view names to functions that draw the view and may return the query's statistics.
 * A view without a result stays empty. Its module is loaded on first use. The user may go on
 * meanwhile, so a view that draws before its next request must check `signal`. */
const VIEWS = {
  lines: readLines,
  table: async (query, range, signal) => {
    if (!isMetric(query)) return readLines(query, range, signal);
    const { series, stats } = await pointsOf(query, range, signal);
    const { pointTable } = await import("./chart.js");
    signal.throwIfAborted();
    view.replaceChildren(...(series.length ? [pointTable(series)] : []));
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
    widen = await (await import("./context.js")).readContext(state, signal);
  },
  trace: async (query, range, signal) => {
    const { drawTrace } = await import("./trace.js");
    signal.throwIfAborted();
    await drawTrace(byId("timeline"), list, query, range, signal);
  },
  live: async (query, _, signal) =>
    (await import("./tail.js")).follow(list, byId("tools"), query, signal),
  running: async (_, range, signal) => {
    const [{ drawAdminView }] = await Promise.all([import("./running.js"), logIn()]);
    signal.throwIfAborted();
    drawAdminView(view, range, signal);
  },
};
/** Views that are shown with the panels: the histogram and the sidebar. */
const VIEWS_WITH_PANELS = ["lines", "table", "graph", "patterns", "changes", "services"];
/** The function that loads more lines into the context view; null until that view opens. */
let widen = null;

const currentQuery = () => state.query || ALL;
const isEdited = () => typedQuery().trim() !== (state.search || state.query).trim();
const isList = (name) =>
  ["lines", "context", "trace", "live"].includes(name) ||
  (name === "table" && !isMetric(currentQuery()));
const hasOverview = () => currentView() === "lines" && !state.query;

function currentView() {
  if (isMetric(currentQuery()) && !["table", "running"].includes(state.view)) return "graph";
  return Object.hasOwn(VIEWS, state.view) ? state.view : "lines";
}

/** Render the state. `isFresh` repeats all requests; `preloaded` is a request already in flight. */
async function show({ isFresh = false, preloaded = null } = {}) {
  if (!preloaded) controller.abort();
  const wasPartial = !preloaded && isMarked();
  if (wasPartial) clearResults(); // nothing partial is kept
  controller = preloaded?.controller ?? new AbortController();
  const { signal } = controller;
  const [query, name] = [currentQuery(), currentView()];
  warn(resetInvalidRange());
  draw(name);
  isCurrent = false;
  if (lineHost.hidden) list.show([]);
  lineHost.hidden = !isList(name);
  view.hidden = isList(name);
  if (view.dataset.name !== name) view.replaceChildren();
  view.dataset.name = name;
  setBusy(true);
  try {
    const mayRestore = !VIEWS_OF_A_LINE.includes(name) && !isFresh && !wasPartial;
    if (mayRestore && restorePosition(signal)) return;
    const range = preloaded?.range ?? rangeOf(state);
    const key = JSON.stringify([
      state.tenant,
      query,
      state.from,
      state.to,
      state.zone,
      name === "changes",
    ]);
    const needsPanels = VIEWS_WITH_PANELS.includes(name) && (isFresh || key !== panelsKey);
    if (needsPanels && key !== panelsKey && !(await confirmIfExpensive(query, range, signal)))
      return cancel();
    // Give the main query a head start, because the histogram query would slow it down.
    const result = preloaded?.result ?? VIEWS[name](query, range, signal);
    await Promise.race([result, new Promise((resolve) => setTimeout(resolve, HEAD_START_MS))]);
    const panels = drawPanels(query, range, signal, needsPanels);
    const stats = await result;
    isCurrent = !signal.aborted;
    if (isList(name)) applyDisplayOptions();
    if (needsPanels) addToHistory(state.search || state.query);
    if (stats) await drawCost(stats, query, range, signal);
    else byId("cost").replaceChildren();
    await panels;
    if (needsPanels && !signal.aborted) panelsKey = key;
    if (needsPanels && !signal.aborted && !isMarked()) forgetChoice();
    const isEmpty = isList(name) ? stats && !list.entries.length : !view.hasChildNodes();
    if (isEmpty && !isMarked()) await explainEmptyResult(query, range, signal);
  } catch (error) {
    if (!signal.aborted && !isAborted(error)) await fail(error);
  } finally {
    if (signal === controller.signal) setBusy(false);
  }
}

/** Draw the histogram, the services and the sidebar. A panel that fails shows its error. */
async function drawPanels(query, range, signal, needsPanels) {
  const report = (host) => (error) => {
    if (!signal.aborted) host.replaceChildren(el("span.refused", error.message), offerFor(error));
  };
  if (needsPanels) await drawCounts(query, range, signal).catch(report(byId("counts")));
  const fields = async () => (await import("./fields.js")).showFields(query, range, signal);
  await Promise.all([
    hasOverview() && VIEWS.services(query, range, signal, overview).catch(report(overview)),
    needsPanels && fields().catch(report(byId("fields"))),
  ]);
}

async function explainEmptyResult(query, range, signal) {
  const hints = await import("./hints.js");
  await loggedIn(); // shows the tenant, which may be why nothing is found
  if (signal.aborted) return;
  [view.hidden, lineHost.hidden, overview.hidden] = [false, true, true];
  // Searching other time ranges is best effort: limits may reject the queries.
  await hints
    .explainEmptyResult(view, query, range, { ...session, refresh }, signal)
    .catch(() => {});
}

function setBusy(isBusy) {
  run.textContent = isBusy ? "Cancel" : "Run";
  showBusy(isBusy);
  clearTimeout(refreshTimer);
  const everyMs = -parseTime(`now-${state.refresh}`, 0);
  if (!isBusy && everyMs >= REFRESH_MS_MIN) refreshTimer = setTimeout(autoRefresh, everyMs);
}

/** Rerun the query, unless the tab is hidden or a refresh would interrupt the user. */
function autoRefresh() {
  const isReading = isList(currentView()) && (list.opened >= 0 || lineHost.scrollTop > 0);
  const hasPopup = document.querySelector("dialog, .menu");
  if (
    document.hidden ||
    isReading ||
    isEdited() ||
    hasPopup ||
    !VIEWS_WITH_PANELS.includes(currentView())
  )
    setBusy(false);
  else refresh();
}

function clearPanels() {
  controller.abort();
  panelsKey = "";
  clearHistogram();
  for (const host of [overview, byId("fields")]) host.replaceChildren();
}

function clearResults() {
  clearPanels();
  list.show([]);
  for (const host of [view, byId("timeline")]) host.replaceChildren();
  unmark();
}

/** Stop the requests, and remove whatever an earlier query has left on the page. */
function cancel() {
  (isCurrent ? clearPanels : clearResults)();
  const what = isCurrent ? "before its totals were counted" : "and has no result";
  warn(`The search was cancelled, ${what}. `, link("Run it again", refresh));
}

async function fail(error) {
  if (error.status === 401) {
    clearResults(); // the panels fail for the same reason
    return logIn().then(() => show());
  }
  const { signal } = controller;
  const { hintFor } = await import("./hints.js");
  if (signal.aborted) return; // the user has gone on
  clearResults();
  if (!state.search) showQuery(state.query, errorSpanOf(error.message, state.query));
  warn(error.message, offerFor(error) || el("span.note", ` ${hintFor(error.message)}`));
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
  byId("translation").hidden = !(state.search && state.query);
  byId("timeline").hidden = name !== "trace";
  document.title = `${state.search || state.query || "All lines"} · loki_py`;
  document.body.dataset.view = name;
  overview.hidden = !hasOverview();
  byId("live").setAttribute("aria-pressed", String(name === "live"));
  drawToolbar(name, currentQuery(), leaveView);
  byId("widen")?.addEventListener("click", async () => {
    widen = await widen?.();
  });
}

async function runQuery() {
  const typed = typedQuery().trim();
  showBusy(true);
  const found = await translate(typed, searchableFields).catch((error) => {
    if (typed !== typedQuery().trim()) return;
    clearResults();
    byId("translation").hidden = true;
    byId("chips").replaceChildren();
    warn(error.message);
  });
  showBusy(false);
  if (!found || typed !== typedQuery().trim()) return;
  if (Object.entries(found).every(([name, value]) => state[name] === value)) return refresh();
  const usual = ["running", ...VIEWS_OF_A_LINE].includes(state.view) ? "lines" : state.view;
  go({ ...found, line: "", view: found.trace ? "trace" : usual });
}

function focusResults() {
  if (lineHost.hidden) view.focus();
  else list.choose(Math.max(0, list.chosen));
}

function logIn() {
  latestLogin = import("./login.js").then(async (login) => (session = await login.logIn()));
  return latestLogin;
}

/** Resolve to the session once it is known; to null if the store does not respond. */
const loggedIn = () => session ?? (latestLogin ?? logIn()).catch(() => (latestLogin = null));

const isRestricted = () => session?.selectors.length > 0;
const refresh = () => show({ isFresh: true });
const openViews = async () =>
  (await import("./views.js")).openViews(await loggedIn(), (typed) => {
    showQuery(typed);
    runQuery();
  });

async function openAlert() {
  await loggedIn();
  if (isRestricted()) return showToast("Alerts need access to all streams of the tenant");
  if (isEdited()) await runQuery();
  if (isEdited()) return; // the text has an error, and the state has the previous search
  if (currentView() === "trace") return showToast("An alert needs a search, not a trace");
  (await import("./alert.js")).openAlert(currentQuery());
}

function leaveView() {
  const isPastedId = state.trace && state.search.endsWith(state.trace);
  const name = VIEWS_OF_A_LINE.includes(state.view) ? viewBeforeContext : "lines";
  const search = isPastedId ? "" : state.search;
  go({ view: name, search, line: "", stream: "", trace: "" });
}

const toggleLive = () => (state.view === "live" ? leaveView() : go({ view: "live" }));

async function openMore() {
  await loggedIn();
  openMenu(
    byId("more"),
    item("Saved views and history", openViews),
    !isRestricted() && item("Alert on this search…", openAlert),
    item("Administration: status, storage, deletes…", () => go({ view: "running" })),
    item("Confirm expensive queries…", () => setTimeout(chooseCostLimit)),
    item("API reference", () => open("docs", "_blank", "noopener")),
    session?.name &&
      item(`Log out ${session.name}`, async () => (await import("./login.js")).logOut()),
  );
}

onChange((before) => {
  const changed = Object.keys(state).filter((name) => state[name] !== before[name]);
  const isDisplayOnly =
    changed.length && changed.every((name) => ["wrap", "raw", "columns", "search"].includes(name));
  if (VIEWS_OF_A_LINE.includes(state.view) && VIEWS_WITH_PANELS.includes(before.view)) {
    viewBeforeContext = before.view;
    if (isList(before.view) && !isMarked()) rememberPosition(before);
  }
  if (changed.includes("tenant")) forgetChoice();
  if (changed.includes("tenant")) logIn().then(() => show());
  else if (!isDisplayOnly) show();
  else {
    if (state.view !== "live") draw(currentView());
    applyDisplayOptions();
  }
});
addEventListener("logged-out", () => fail({ status: 401 }));
// A search is translated again, because its fields were unknown while queries failed.
addEventListener("partial-chosen", () => (state.search ? runQuery() : refresh()));
addEventListener("warning", ({ detail }) => warn(detail));
listenToEditor(runQuery, focusResults);
byId("skip").addEventListener("click", focusResults);
listenToKeys({ toggleLive, refresh, openViews, openAlert, leaveView });
run.addEventListener("click", () => (run.textContent === "Cancel" ? cancel() : runQuery()));
byId("alert").addEventListener("click", openAlert);
byId("live").addEventListener("click", toggleLive);
byId("more").addEventListener("click", openMore);
// Most stores need no token, so load the lines before checking the session.
show({ preloaded: initialLoad }).then(loggedIn);
