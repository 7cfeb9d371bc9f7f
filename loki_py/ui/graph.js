/** The graph view: a metric query, lines counted by a field, or percentiles of a field. */

import { pointsOf, stepsOf } from "./api.js";
import { drawChart, nameOf } from "./chart.js";
import { mistakeIn } from "./diagnosis.js";
import { el } from "./dom.js";
import { byTopValues, countsBy } from "./insights.js";
import { isMetric, logPart, partsOf, withCondition, withMatcher, withParsers } from "./logql.js";
import { filterButtons } from "./patterns.js";
import { state } from "./state.js";
import { counted, durationOf } from "./time.js";
import { amountsOf } from "./units.js";

const LEVEL = { name: "detected_level", source: "metadata" };
const PERCENTILES = [99, 90, 50];
const UNWRAPPED = { duration: "duration", bytes: "bytes" };

/** Draw the graph that the UI state describes; return the query's statistics.
 * @param {HTMLElement} host
 * @param {TimeRange} range
 */
export async function drawGraph(host, query, range, signal) {
  if (isMetric(query)) {
    const { series, stats } = await pointsOf(query, range, signal);
    const filtersOf = (labels) => legendFilters(query, labels, "");
    drawChart(host, series, range, { shape: state.shape, filtersOf });
    const isZero = series.every(({ points }) => points.every(([, value]) => !value));
    if (series.length && isZero)
      host.prepend(await mistakeIn(query, range, signal, { hasLinks: true }));
    return stats;
  }
  const [field, group] = [state.by, state.stat && state.per].map(fieldOf);
  const lines = [field, group].some(({ source }) => source === "parsed")
    ? withParsers(query)
    : query;
  if (state.stat) return drawPercentiles(host, lines, field.name, group, range, signal);
  return drawCounts(host, lines, field.name ? field : LEVEL, range, signal);
}

/** Return the field that the state has as `name|source`. */
function fieldOf(text) {
  const [name, source = "metadata"] = text.split("|");
  return { name, source };
}

const cutNote = (name) => el("p.note", `${name} has too many values; these are the most frequent.`);

async function drawCounts(host, query, { name, source }, range, signal) {
  const { series, stats, isPartial } = await countsBy(query, name, range, signal);
  const lacking = series.filter(({ labels }) => state.by && !labels[name]);
  const shown = series.filter((each) => !lacking.includes(each));
  const filtersOf = (labels) => legendFilters(query, labels, source === "label" && name);
  drawChart(host, shown, range, { shape: state.shape, filtersOf });
  const count = lacking.flatMap(({ points }) => points).reduce((sum, [, lines]) => sum + lines, 0);
  if (count) host.append(el("p.note", `Left out: ${counted(count, "line")} without ${name}.`));
  if (isPartial) host.prepend(cutNote(name));
  return stats;
}

async function drawPercentiles(host, query, name, group, range, signal) {
  const value = UNWRAPPED[state.stat] ? `${UNWRAPPED[state.stat]}(${name})` : name;
  const percentileOf = (rank) => (lines) => {
    const samples = `${logPart(lines)} | unwrap ${value} | __error__=""`;
    const queryOf = (window) =>
      `quantile_over_time(${rank / 100}, ${samples} ${window}) by (${group.name})`;
    return stepsOf(queryOf, range, signal);
  };
  const results = await Promise.all(
    PERCENTILES.map((rank) => byTopValues(percentileOf(rank), query, group.name, range, signal)),
  );
  const series = results.flatMap((result, at) =>
    result.series.map(({ labels, points }) => {
      const title = `p${PERCENTILES[at]}${group.name && ` ${nameOf(labels, false)}`}`;
      return { name: title, labels, points };
    }),
  );
  const filtersOf = (labels) =>
    legendFilters(query, labels, group.source === "label" && group.name);
  // Never as bars, because those are stacked.
  drawChart(host, series, range, { filtersOf, amountOf: amountsOf({ name, type: state.stat }) });
  if (series.length)
    host.append(
      el("p.note", `Percentiles of the lines with ${name}, for each ${durationOf(range.stepMs)}.`),
    );
  if (results[0].isPartial) host.prepend(cutNote(group.name));
  return results[0].stats;
}

/** Return the + and − buttons that include or exclude the log lines of one series. */
function legendFilters(query, labels, streamLabel) {
  const pairs = Object.entries(labels).filter(([name]) => name !== "__error__");
  const parts = partsOf(query);
  if (!pairs.length || !parts) return "";
  const lines = query.slice(parts.start, parts.linesEnd);
  let only = lines;
  for (const [name, value] of pairs) {
    only =
      name === streamLabel
        ? withMatcher(only, name, "=", value)
        : withCondition(only, [[name, value]], "=");
  }
  return filterButtons(
    pairs.map((pair) => pair.join("=")).join(" "),
    only,
    withCondition(lines, pairs, "!="),
  );
}
