/** What to do when a query fails, or finds nothing. */

import { askLoki, linesOf } from "./api.js";
import { el, link } from "./dom.js";
import { ALL } from "./logql.js";
import { go } from "./state.js";
import { clockOf, dayOf, msOf, nsOf } from "./time.js";
import { drawWelcome } from "./welcome.js";

/** The default limit on the length of a query. */
const WINDOW_MS = 30 * 864e5;
const WINDOWS_MAX = 305; // 25 years
const WINDOWS_AT_ONCE = 4;
const AGAIN_MS = 3_000;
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
  [/pipeline error/, 'Some lines have no such field; | __error__="" leaves them out.'],
  [/timed out|time range|too many|limit/, "A shorter range or one more label helps."],
];

/** Return what to do about an error, "" if we do not know. */
export const hintFor = (message) => HINTS.find(([text]) => text.test(message))?.[1] ?? "";

function windowOf(age) {
  const endMs = Date.now() + 36e5 - age * WINDOW_MS;
  // Neighbours overlap, because the clock advances between them.
  return { start: nsOf(endMs - WINDOW_MS - 6e5), end: nsOf(endMs) };
}

const hasLines = async (window, signal) => (await askLoki("labels", window, { signal })).length > 0;

/** Return the newest window before the last 30 days that has lines, null if none has. */
async function olderWindow(signal) {
  for (let age = 1; age < WINDOWS_MAX; age += WINDOWS_AT_ONCE) {
    const windows = Array.from({ length: WINDOWS_AT_ONCE }, (_, at) => windowOf(age + at));
    const found = await Promise.all(windows.map((window) => hasLines(window, signal)));
    if (found.includes(true)) return windows[found.indexOf(true)];
  }
  return null;
}

/** Explain an empty result: the store is empty, or the lines are at another time.
 * @param {HTMLElement} host
 */
export async function explainNothing(host, query, refresh, signal) {
  const all = query !== ALL && link("Show all lines", () => go({ query: "" }));
  const drawEmpty = () =>
    host.replaceChildren(
      el("h2", "No lines here"),
      el("p", "Nothing in this range matches the query. ", all),
    );
  drawEmpty();
  const recent = windowOf(0);
  const { view } = document.body.dataset;
  let window = recent;
  if (!(await hasLines(recent, signal))) {
    const title = drawWelcome(host, "No lines in the last 30 days. Looking further back…", refresh);
    refreshOnFirstLine(refresh, signal);
    window = await olderWindow(signal);
    if (!window) return title.replaceChildren("This store has no lines yet");
    document.body.dataset.view = view;
    drawEmpty();
  }
  const { entries } = await linesOf(query, { ...window, limit: 1, isNewestFirst: true }, signal);
  const ms = msOf(entries[0]?.ns ?? window.end);
  const there = () =>
    go({ from: String(ms - (entries.length ? 18e5 : WINDOW_MS)), to: String(ms + 6e4) });
  const moment = link(`${dayOf(ms)} ${clockOf(ms)}`, there);
  if (entries.length) host.append(el("p", "The newest line that matches is from ", moment, "."));
  else if (window === recent) host.append(el("p", "There was nothing in the last 30 days either."));
  else host.append(el("p", "The newest lines of this store are older than ", moment, "."));
}

function refreshOnFirstLine(refresh, signal) {
  const timer = setInterval(async () => {
    if (await hasLines(windowOf(0), signal).catch(() => false)) refresh();
  }, AGAIN_MS);
  signal.addEventListener("abort", () => clearInterval(timer));
}
