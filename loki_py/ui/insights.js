/** Client for the insights API, which samples a query's lines: fields, patterns and changes. */

import { countingBy, requestLoki, stepsOf, valuesOf } from "./api.js";
import { escaped, quote, withStage } from "./logql.js";
import { counted, countOf, nsOf } from "./time.js";

const TOP_SERIES = 40;

/** Call one of the routes below `insights/`.
 * @param {"fields" | "patterns" | "changes" | "trace"} route
 * @param {string} query
 * @param {TimeRange} range
 * @param {AbortSignal} [signal]
 */
export const insightsOf = (route, query, { fromMs, toMs }, signal, params = {}) =>
  requestLoki(
    `insights/${route}`,
    { query, start: nsOf(fromMs), end: nsOf(toMs), ...params },
    { signal },
  );

/** Return the most frequent values of one label or field.
 * @returns {Promise<{values: SampledField["values"], sampled: boolean}>}
 */
export async function topValuesOf(query, field, range, signal, limit) {
  const { fields, sampled } = await insightsOf("fields", query, range, signal, { field, limit });
  return { values: fields.flatMap(({ values }) => values), sampled };
}

/** Format a count, prefixed with `~` if it is an estimate. */
export const estimateOf = (count, isSampled) => (isSampled ? "~" : "") + countOf(Math.round(count));

/** Like `estimateOf`, with the word `lines`. */
export const linesText = (count, isSampled) =>
  (isSampled ? "~" : "") + counted(Math.round(count), "line");

/** Format a fraction as a percentage, prefixed with `~` if it is an estimate. */
export function percentOf(share, isSampled = false) {
  if (share > 0 && share < 0.001) return "<0.1 %";
  return `${isSampled ? "~" : ""}${+(share * 100).toFixed(share < 0.1 ? 1 : 0)} %`;
}

/** Return the note that explains the `~` mark, "" if every line was read. */
export const sampleNote = ({ sampled, sampleLines, lines }) =>
  sampled ? `~ estimated from ${countOf(sampleLines)} of ${countOf(lines)} lines` : "";

/** Count a query's lines over time for each value of a label or field; see `byTopValues`. */
export const countsBy = (query, name, range, signal, also = async () => []) =>
  byTopValues(
    (lines) => stepsOf(countingBy(lines, name), range, signal),
    query,
    name,
    range,
    signal,
    also,
  );

/** Return `evaluate(query)`, whose result has a series for each value of a label or field.
 *
 * If there are more values than the series limit allows, `isPartial` is true. Only the most
 * frequent ones are then evaluated, and the first of those that `also()` resolves to.
 * @param {TimeRange} range
 */
export async function byTopValues(evaluate, query, name, range, signal, also = async () => []) {
  try {
    return { ...(await evaluate(query)), isPartial: false };
  } catch (error) {
    if (!/maximum (number )?of series/.test(error.message)) throw error;
  }
  const topOf = (window) => `topk(${TOP_SERIES}, ${countingBy(query, name)(window)})`;
  const top = (await valuesOf(topOf, range, signal)).map(({ labels }) => labels[name]);
  const values = [...top, ...(await also()).slice(0, TOP_SERIES)];
  const any = values.filter(Boolean).map(escaped).join("|");
  return { ...(await evaluate(withStage(query, `| ${name}=~${quote(any)}`))), isPartial: true };
}
