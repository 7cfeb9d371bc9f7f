/** Asks the store, through its public HTTP API: for lines, counts by level, points of metrics. */

import { warn } from "./dom.js";
import { partsOf } from "./logql.js";
import { state } from "./state.js";
import { durationOf, nsOf } from "./time.js";

/** The address below which the API lies. */
export const BASE = new URL(".", location.origin + location.pathname).href;

/** An answer that is no success; its text says why. */
export class Refusal extends Error {
  constructor(status, text) {
    super(text.trim() || `status ${status}`);
    this.status = status;
  }
}

/** Return the address of a route, with parameters that are not empty. */
export function urlOf(path, params = {}) {
  const url = new URL(path, BASE);
  for (const [name, value] of Object.entries(params)) {
    if (value !== "" && value != null) url.searchParams.append(name, value);
  }
  return url;
}

/** Ask a route, and return its JSON or text. Throws `Refusal`.
 * @param {RequestInit} [options]
 */
export async function ask(path, params = {}, options = {}) {
  const { headers, ...how } = options;
  const tenant = state.tenant ? { "X-Scope-OrgID": state.tenant } : {};
  const sent = { Accept: "application/json", ...tenant, ...headers };
  const answer = await fetch(urlOf(path, params), { headers: sent, ...how });
  if (!answer.ok) throw new Refusal(answer.status, await answer.text());
  const type = answer.headers.get("content-type") ?? "";
  return type.startsWith("application/json") ? answer.json() : answer.text();
}

/** Ask a route of the API for logs; return `data` if the answer has it.
 *
 * Its warnings are shown here, so that no view forgets them. */
export async function askLoki(path, params, how) {
  const answer = await ask(`loki/api/v1/${path}`, params, how);
  if (answer.warnings?.length) warn(`The result is incomplete: ${answer.warnings.join("; ")}`);
  return answer.data ?? answer;
}

/** Return whether an error says that nobody waits for the answer any more. */
export const isAborted = (error) => error?.name === "AbortError";

/** Asks for labels of streams, metadata and parsed fields apart. */
export const CATEGORIES = { "X-Loki-Response-Encoding-Flags": "categorize-labels" };
/** @type {[string, RegExp][]} */
const LEVELS = [
  ["error", /^(err|crit|fatal|alert|emerg|panic)/i],
  ["warn", /^warn/i],
  ["info", /^(info|notice)/i],
  ["debug", /^(debug|trace)/i],
];

/** Levels as the page colours them, the most severe first. */
export const LEVEL_NAMES = [...LEVELS.map(([name]) => name), "other"];

/** The values of `detected_level` that each level stands for, as a regular expression. */
export const LEVEL_VALUES = {
  error: "error|critical|fatal",
  warn: "warn",
  info: "info",
  debug: "debug|trace",
};

/** Return which of the page's levels a text means. */
export const levelOf = (text) => LEVELS.find(([, words]) => words.test(text ?? ""))?.[0] ?? "other";

/** Return the entries of an answer or of a tail's frame, in its order of time.
 * @returns {Entry[]}
 */
export function entriesOf(streams, isNewestFirst) {
  const entries = streams.flatMap(({ stream, values }) =>
    values.map(([ns, line, categories]) => {
      const { structuredMetadata: metadata = {}, parsed = {} } = categories ?? {};
      const level = levelOf(metadata.detected_level ?? stream.detected_level ?? stream.level);
      return { ns, line, stream, metadata, parsed, level };
    }),
  );
  const sign = isNewestFirst ? -1 : 1;
  return entries.sort((a, b) => (a.ns === b.ns ? 0 : a.ns > b.ns ? sign : -sign));
}

/** Return one page of a log query.
 * @param {string} query
 * @param {Page} page
 * @param {AbortSignal} [signal]
 */
export async function linesOf(query, { start, end, limit, isNewestFirst }, signal) {
  const direction = isNewestFirst ? "backward" : "forward";
  const asked = { query, start, end, limit, direction };
  const found = await askLoki("query_range", asked, { headers: CATEGORIES, signal });
  return { entries: entriesOf(found.result, isNewestFirst), stats: found.stats };
}

/** Return what tells an entry from all others. */
export const keyOf = ({ ns, line, stream }) => `${ns}\n${JSON.stringify(stream)}\n${line}`;

/** Return the entries behind those that are known, without any of them. */
export async function linesAfter(known, query, range, signal) {
  const last = known.at(-1).ns;
  // The range has its start and lacks its end; other lines may have the same time.
  const edge = range.isNewestFirst ? { end: `${BigInt(last) + 1n}` } : { start: last };
  const found = await linesOf(query, { ...range, ...edge }, signal);
  const seen = new Set();
  for (let at = known.length - 1; known[at]?.ns === last; at--) seen.add(keyOf(known[at]));
  const entries = found.entries.filter((entry) => !seen.has(keyOf(entry)));
  return { ...found, entries, isLast: found.entries.length < range.limit || !entries.length };
}

/** Return the series of a metric query.
 * @param {string} query
 * @param {TimeRange} range
 * @returns {Promise<{series: Series[], stats: object}>}
 */
export async function pointsOf(query, { fromMs, toMs, stepMs }, signal) {
  const asked = { query, start: nsOf(fromMs), end: nsOf(toMs), step: durationOf(stepMs) };
  const { result, stats, resultType } = await askLoki("query_range", asked, { signal });
  const series = resultType === "scalar" ? [{ metric: {}, values: [result] }] : result;
  const read = ({ metric, values, value }) => ({
    labels: metric,
    points: (values ?? [value]).map(([s, number]) => [s * 1e3, Number(number)]),
  });
  return { series: series.map(read), stats };
}

/** Return the query that counts lines by some labels, at a distance of time. */
export function countingQuery(query, by, stepMs) {
  const { stages = [] } = partsOf(query) ?? {};
  // Lines that a stage fails on are counted too, which needs the label of the error.
  const labels = stages.some(({ words }) => words[0].text === "|") ? [...by, "__error__"] : by;
  return `sum by (${labels.join(", ")}) (count_over_time(${query} [${durationOf(stepMs)}]))`;
}

/** Return how many lines a query has, by level: [{ms, counts: {error: 3}}], from `ms` on. */
export async function countsOf(query, range, signal) {
  const { fromMs, toMs, stepMs } = range;
  const counting = countingQuery(query, ["detected_level"], stepMs);
  const ends = { fromMs: fromMs + stepMs, toMs, stepMs };
  const { series } = await pointsOf(counting, ends, signal);
  const bars = [];
  for (let ms = fromMs; ms < toMs; ms += stepMs) bars.push({ ms, counts: {} });
  for (const { labels, points } of series) {
    const level = levelOf(labels.detected_level);
    for (const [endMs, count] of points) {
      const bar = bars[Math.round((endMs - fromMs) / stepMs) - 1];
      if (bar) bar.counts[level] = (bar.counts[level] ?? 0) + count;
    }
  }
  return bars;
}

/** Return exactly how many lines a query has in a range. */
export async function totalOf(query, { fromMs, toMs }) {
  const counting = countingQuery(query, ["detected_level"], toMs - fromMs);
  const { result } = await askLoki("query", { query: counting, time: nsOf(toMs) });
  return result.reduce((sum, { value }) => sum + Number(value[1]), 0);
}
