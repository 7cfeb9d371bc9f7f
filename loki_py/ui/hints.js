/** Hints for queries that fail or return nothing. */

import { linesOf, request, requestLoki } from "./api.js";
import { diagnose } from "./diagnosis.js";
import { el, link } from "./dom.js";
import { drawFields } from "./fields.js";
import { ALL, isMetric, logPart, partsOf, tokensOf } from "./logql.js";
import { refusalsHint } from "./refusals.js";
import { go, state } from "./state.js";
import { currentTenant, drawOtherTenants } from "./tenants.js";
import { clockOf, dayOf, msOf, nsOf } from "./time.js";
import { drawWelcome } from "./welcome.js";

/** Older lines are searched for in time windows of this length, which is the server's default
 * limit on a query's range. */
const WINDOW_MS = 30 * 864e5;
const WINDOWS_MAX = 305; // 25 years
const WINDOWS_AT_ONCE = 4;
const POLL_MS = 3_000;
const OPERATORS_HINT =
  "AND, OR and NOT are operators in capitals, and text in quotes or lower case.";
const TOKEN_HINT =
  "Senders also need a token with the scope write: in the header Authorization: Bearer …, or in LOKI_BEARER_TOKEN for loki-py.";
/** @type {[RegExp, string][]} */
const HINTS = [
  [/unexpected \$end, expecting } or ,/, "The selector needs its closing }."],
  [/unexpected \$end/, "Something is missing at the end."],
  [/unexpected IDENTIFIER, expecting STRING/, 'Strings need quotes: app="shop".'],
  [/unexpected IDENTIFIER/, "Stages are separated by |, and strings need quotes."],
  [
    /at least one regexp or equality matcher/,
    'Name at least one label with its value, as in {app="shop"}.',
  ],
  [/pipeline error/, 'Some lines have no such field; | __error__="" excludes them.'],
  [/timed out|time range|too many|limit/, "Try a shorter range or add a label filter."],
];

/** Return a hint for an error message, "" if there is none. */
export const hintFor = (message) => HINTS.find(([text]) => text.test(message))?.[1] ?? "";

function windowOf(age) {
  const endMs = Date.now() + 36e5 - age * WINDOW_MS;
  // Adjacent windows overlap, because the clock advances between calls.
  return { start: nsOf(endMs - WINDOW_MS - 6e5), end: nsOf(endMs) };
}

const hasLines = async (window, signal) =>
  (await requestLoki("labels", window, { signal })).length > 0;

/** Search back from 30 days ago; return the newest time window that has lines, or null. */
async function olderWindow(signal) {
  for (let age = 1; age < WINDOWS_MAX; age += WINDOWS_AT_ONCE) {
    const windows = Array.from({ length: WINDOWS_AT_ONCE }, (_, at) => windowOf(age + at));
    const found = await Promise.all(windows.map((window) => hasLines(window, signal)));
    if (found.includes(true)) return windows[found.indexOf(true)];
  }
  return null;
}

/** Explain an empty result: a condition removes all lines, or they are elsewhere or were refused.
 * @param {HTMLElement} host
 */
export async function explainEmptyResult(host, query, range, { refresh, selectors }, signal) {
  const streams = selectors.flatMap((text, at) => [at ? " or " : "", el("code", text)]);
  const restriction = selectors.length
    ? el("p", "You see only the streams that match ", streams, ".")
    : "";
  const refused = el("div", restriction);
  refusalsHint(range.fromMs, signal).then(
    (hint) => refused.append(hint),
    () => {},
  );
  const all = query !== ALL && link("Show all lines", () => go({ query: "" }));
  const reason = el("div.reason");
  const drawEmpty = () =>
    host.replaceChildren(
      el("h2", "No lines here"),
      el("p", "Nothing in this range matches the query. ", all),
      reason,
      /\b(and|or|not) /.test(state.search) ? el("p", OPERATORS_HINT) : "",
      refused,
    );
  if (!readsOneRange(query)) return host.replaceChildren(el("h2", "No values here"), restriction);
  drawEmpty();
  const isEmpty = state.view !== "graph" && !isMetric(query); // a graph can be empty despite lines
  // Limits such as `required_labels` may reject the wider queries.
  const found = await diagnose(query, range, signal, { isEmpty }).catch(() => null);
  if (signal.aborted) return;
  const { condition, before, sample, parts = [], isMistake } = found ?? {};
  const [name] = state.by.split("|");
  const why = isMetric(query) ? "the expression gives no value" : `none has a number in ${name}`;
  if (condition) drawFields(sample, before, `Before the condition ${condition.text}`);
  else if (before)
    return host.replaceChildren(el("h2", "No values here"), el("p", `Lines match, but ${why}.`));
  reason.append(...parts);
  if (isMetric(query) && parts.length) return;
  const recent = windowOf(0);
  const { view } = document.body.dataset;
  let window = recent;
  if (!(await hasLines(recent, signal))) {
    const title = drawWelcome(host, "No lines in the last 30 days. Looking further back…", refresh);
    title.after(refused);
    poll(async () => (await hasLines(windowOf(0), signal)) && refresh(), signal);
    const session = await request("session");
    const tenant = session.needs_tenant && currentTenant(session);
    if (session.needs_token) host.append(el("p", TOKEN_HINT));
    if (tenant) {
      const others = el("div");
      title.after(others);
      poll(async () => others.isConnected && drawOtherTenants(others, session), signal);
      await drawOtherTenants(others, session);
    }
    window = await olderWindow(signal);
    const none = selectors.length
      ? "No lines that you may see"
      : `${tenant ? `The tenant ${tenant}` : "This store"} has no lines yet`;
    if (!window) return title.replaceChildren(none);
    document.body.dataset.view = view;
    drawEmpty();
  }
  const { entries } = await linesOf(
    logPart(query),
    { ...window, limit: 1, isNewestFirst: true },
    signal,
  );
  const ms = msOf(entries[0]?.ns ?? window.end);
  const goToTime = () =>
    go({ from: String(ms - (entries.length ? 18e5 : WINDOW_MS)), to: String(ms + 6e4) });
  const timeLink = link(`${dayOf(ms)} ${clockOf(ms)}`, goToTime);
  if (entries.length) host.append(el("p", "The newest line that matches is from ", timeLink, "."));
  else if (window !== recent)
    host.append(el("p", "The newest lines of this store are older than ", timeLink, "."));
  // A field may have another name or unit in some lines, so this would be a false all-clear.
  else if (found && !isMistake && (!condition?.tests.length || condition.isMatcher))
    host.append(el("p", "No line of the last 30 days matches either."));
}

function readsOneRange(query) {
  const texts = tokensOf(query).map(({ text }) => text);
  const hasOffset = texts.includes("offset") && isMetric(query);
  return partsOf(query) && !hasOffset && texts.indexOf("{") === texts.lastIndexOf("{");
}

/** Repeat an action until the signal aborts; after a failure, the next turn tries again. */
function poll(action, signal) {
  if (signal.aborted) return;
  const timer = setInterval(() => action().catch(() => {}), POLL_MS);
  signal.addEventListener("abort", () => clearInterval(timer));
}
