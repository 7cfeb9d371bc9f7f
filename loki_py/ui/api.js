/** Client for the store's public HTTP API: log lines, counts by level and metric series. */

import { warn } from "./dom.js";
import { levelOf } from "./levels.js";
import { logPart, partsOf } from "./logql.js";
import { chosenParams, mark, STRICT, saysPartial } from "./partial.js";
import { state } from "./state.js";
import { durationOf, nsOf } from "./time.js";

/** The base URL of the API. */
export const BASE = new URL(".", location.origin + location.pathname).href;

/** An HTTP error response; the message is the response body. */
export class HttpError extends Error {
  constructor(status, text) {
    super(text.trim() || `status ${status}`);
    this.status = status;
  }
}

/** Return the URL of a route, omitting empty parameters. */
export function urlOf(path, params = {}) {
  const url = new URL(path, BASE);
  for (const [name, value] of Object.entries(params)) {
    if (value !== "" && value != null) url.searchParams.append(name, value);
  }
  return url;
}

/** Return the UTF-8 of a header's value, one character for each byte, as `fetch` requires. */
const bytesOf = (text) => String.fromCharCode(...new TextEncoder().encode(text));

/** Send a request and return the unread response. Throws `HttpError`.
 * @param {RequestInit} [options]
 */
async function send(path, params, options = {}) {
  const { headers, ...init } = options;
  const tenant = state.tenant ? { "X-Scope-OrgID": bytesOf(state.tenant) } : {};
  const allHeaders = { Accept: "application/json", ...tenant, ...headers };
  const response = await fetch(urlOf(path, params), { headers: allHeaders, ...init });
  if (!response.ok) throw new HttpError(response.status, await response.text());
  return response;
}

/** Send a request and return the response as JSON or text. Throws `HttpError`.
 * @param {RequestInit} [options]
 */
export async function request(path, params = {}, options = {}) {
  const response = await send(path, params, options);
  const type = response.headers.get("content-type") ?? "";
  return type.startsWith("application/json") ? response.json() : response.text();
}

/** Request a route under `loki/api/v1/`; return its data, and whether that is partial.
 *
 * Warnings are shown here, so that no view can forget them. */
async function responseOf(path, params, init) {
  const body = await request(`loki/api/v1/${path}`, { ...chosenParams(), ...params }, init);
  return { data: body.data ?? body, isPartial: showWarnings(body.warnings ?? []) };
}

/** Show warnings; return whether they say that the response is partial. */
function showWarnings(warnings) {
  const partial = warnings.find(saysPartial);
  const others = warnings.filter((each) => !saysPartial(each));
  if (partial) mark(partial);
  if (others.length) warn(`Warning: ${others.join("; ")}`);
  return Boolean(partial);
}

/** Pass all entries of a query to `onRecords` as JSON texts, oldest first; return whether they are
 * partial. Throws if the export is cut. */
export async function exportOf(query, { fromMs, toMs }, onRecords, signal) {
  const range = { start: nsOf(fromMs), end: nsOf(toMs), direction: "forward" };
  const params = { ...chosenParams(), query, ...range };
  const response = await send("loki/api/v1/export", params, { signal });
  const isPartial = showWarnings(JSON.parse(response.headers.get("x-export-warnings") ?? "[]"));
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let [rest, cause] = ["", null];
  try {
    for (let read = await reader.read(); !read.done; read = await reader.read()) {
      const records = (rest + read.value).split("\n");
      rest = records.pop();
      if (records.length) onRecords(records);
    }
  } catch (error) {
    if (isAborted(error)) throw error;
    cause = error;
  }
  // A failed export ends with a quote and its reason.
  if (rest.startsWith('"')) throw new Error(rest.slice(1));
  if (rest || cause) throw new Error("the export is incomplete: its connection broke", { cause });
  return isPartial;
}

/** Request a route under `loki/api/v1/`; return the response's `data` field, or else its body. */
export const requestLoki = async (path, params, init) =>
  (await responseOf(path, params, init)).data;

/** Return whether an error comes from an aborted request. */
export const isAborted = (error) => error?.name === "AbortError";

/** Makes the API return stream labels, structured metadata and parsed fields separately. */
export const CATEGORIZE_HEADERS = { "X-Loki-Response-Encoding-Flags": "categorize-labels" };

/** Return the entries of a query result or tail frame, sorted by timestamp.
 * @param {string[]} ids those of all entries, in the order of the response
 * @returns {Entry[]}
 */
export function entriesOf(streams, isNewestFirst, ids = []) {
  let at = 0;
  const entries = streams.flatMap(({ stream, values }) =>
    values.map(([ns, line, categories]) => {
      const { structuredMetadata: metadata = {}, parsed = {} } = categories ?? {};
      const level = levelOf(metadata.detected_level ?? stream.detected_level ?? stream.level);
      return { id: ids[at++], ns, line, stream, metadata, parsed, level };
    }),
  );
  const sign = isNewestFirst ? -1 : 1;
  return entries.sort((a, b) => (a.ns === b.ns ? 0 : a.ns > b.ns ? sign : -sign));
}

/** Return one page of a log query; `next` is the `after` of the following page, if there is one.
 * @param {string} query
 * @param {Page} page
 * @param {AbortSignal} [signal]
 */
export async function linesOf(query, { isNewestFirst, isStrict, ...page }, signal) {
  const direction = isNewestFirst ? "backward" : "forward";
  const params = { query, ...page, direction, ids: "all", ...(isStrict && STRICT) };
  const init = { headers: CATEGORIZE_HEADERS, signal };
  const { data, isPartial } = await responseOf("query_range", params, init);
  const { result, ids, next, stats } = data;
  return { entries: entriesOf(result, isNewestFirst, ids), next, stats, isPartial };
}

/** Return the timestamp in an entry's id, and the id as `at`; a link may have only the former. */
export const placeOf = (id) => ({ ns: id.split("-")[0], at: /-[0-9a-f]{16}$/.test(id) ? id : "" });

/** Return the series of a metric query.
 * @param {string} query
 * @param {TimeRange} range
 * @returns {Promise<{series: Series[], stats: object}>}
 */
export async function pointsOf(query, { fromMs, toMs, stepMs, isStrict }, signal) {
  const times = { start: nsOf(fromMs), end: nsOf(toMs), step: durationOf(stepMs) };
  const params = { query, ...times, ...(isStrict && STRICT) };
  const { result, stats, resultType } = await requestLoki("query_range", params, { signal });
  const series = resultType === "scalar" ? [{ metric: {}, values: [result] }] : result;
  const read = ({ metric, values, value }) => ({
    labels: metric,
    points: (values ?? [value]).map(([s, number]) => [Math.round(s * 1e3), Number(number)]),
  });
  return { series: series.map(read), stats };
}

/** Return a LogQL range. Like a list of lines, it then includes its start instead of its end. */
const windowOf = (ms, shiftMs = 0) => `[${durationOf(ms)}] offset ${shiftMs * 1e6 + 1}ns`;

/** Return the series of `queryOf(window)` for the whole range, as [{labels, value}]. */
export async function valuesOf(queryOf, { fromMs, toMs, isStrict = false }, signal) {
  const query = queryOf(windowOf(toMs - fromMs));
  const params = { query, time: nsOf(toMs), ...(isStrict && STRICT) };
  const { result } = await requestLoki("query", params, { signal });
  return result.map(({ metric, value }) => ({ labels: metric, value: Number(value[1]) }));
}

/** Return the series of `queryOf(window)` for each step of a range; a point is at its step's end.
 * @param {TimeRange} range
 */
export async function stepsOf(queryOf, range, signal) {
  const { fromMs, toMs, stepMs } = range;
  // The store evaluates at multiples of the step, and the range may end within its last step.
  const shiftMs = (stepMs - (fromMs % stepMs)) % stepMs;
  const wholeMs = toMs - ((toMs - fromMs) % stepMs);
  const ends = { fromMs: fromMs + stepMs + shiftMs, toMs: wholeMs + shiftMs, stepMs };
  const [{ series, stats }, last] = await Promise.all([
    pointsOf(queryOf(windowOf(stepMs, shiftMs)), ends, signal),
    wholeMs < toMs ? valuesOf(queryOf, { fromMs: wholeMs, toMs }, signal) : [],
  ]);
  for (const point of series.flatMap(({ points }) => points)) point[0] -= shiftMs;
  const byLabels = new Map(series.map((each) => [JSON.stringify(each.labels), each]));
  for (const { labels, value } of last) {
    const key = JSON.stringify(labels);
    if (!byLabels.has(key)) byLabels.set(key, { labels, points: [] });
    byLabels.get(key).points.push([wholeMs + stepMs, value]);
  }
  return { series: [...byLabels.values()], stats };
}

/** Return the `queryOf` that counts the lines of a query by a label. */
export function countingBy(query, name) {
  const { stages = [] } = partsOf(query) ?? {};
  // Group by `__error__` too, so that lines on which a stage fails are also counted.
  const by = stages.some(({ tokens }) => tokens[0].text === "|") ? `${name}, __error__` : name;
  return (window) => `sum by (${by}) (count_over_time(${logPart(query)} ${window}))`;
}

/** Return the histogram bars of a query, as [{ms, counts: {error: 3}}]; `ms` is a bar's start. */
export async function countsOf(query, range, signal) {
  const { fromMs, toMs, stepMs } = range;
  const { series } = await stepsOf(countingBy(query, "detected_level"), range, signal);
  const bars = [];
  for (let ms = fromMs; ms < toMs; ms += stepMs) bars.push({ ms, counts: {} });
  for (const { labels, points } of series) {
    const level = levelOf(labels.detected_level);
    for (const [endMs, count] of points) {
      const { counts } = bars[(endMs - fromMs) / stepMs - 1];
      counts[level] = (counts[level] ?? 0) + count;
    }
  }
  return bars;
}
