/** The graph view: a metric query, lines counted by a field, or percentiles of a field. */

import { pointsOf } from "./api.js";
import { drawChart } from "./chart.js";
import { el } from "./dom.js";
import { countsBy } from "./insights.js";
import { isMetric, partsOf, withCondition, withMatcher, withParsers } from "./logql.js";
import { filterButtons } from "./patterns.js";
import { state } from "./state.js";
import { durationOf } from "./time.js";

const PERCENTILES = [50, 90, 99];
const UNWRAPPED = { duration: "duration", bytes: "bytes" };

/** Draw the graph that the UI state describes; return the query's statistics.
 * @param {HTMLElement} host
 * @param {TimeRange} range
 */
export async function drawGraph(host, query, range, signal) {
  const [name = "detected_level", source = "metadata"] = state.by.split("|").filter(Boolean);
  const isParsed = source !== "label" && source !== "metadata";
  const lines = isMetric(query) || !isParsed ? query : withParsers(query);
  const isPercentiles = Boolean(state.stat) && !isMetric(query);
  const { series, stats, isPartial } = isMetric(query)
    ? { ...(await pointsOf(query, range, signal)), isPartial: false }
    : await (isPercentiles ? percentilesOf : countsBy)(lines, name, range, signal);
  const filtersOf = isPercentiles
    ? () => ""
    : (labels) => legendFilters(lines, labels, source === "label" && name);
  drawChart(host, series, range, { shape: state.shape, filtersOf });
  if (isPartial)
    host.append(el("p.note", `${name} has too many values; these are the most frequent.`));
  return stats;
}

async function percentilesOf(query, name, range, signal) {
  const value = UNWRAPPED[state.stat] ? `${UNWRAPPED[state.stat]}(${name})` : name;
  const samples = `${query} | unwrap ${value} | __error__="" [${durationOf(range.stepMs)}]`;
  const ends = { ...range, fromMs: range.fromMs + range.stepMs };
  const results = await Promise.all(
    PERCENTILES.map((rank) =>
      pointsOf(`quantile_over_time(${rank / 100}, ${samples}) by ()`, ends, signal),
    ),
  );
  const series = results.flatMap((result, at) =>
    result.series.map(({ points }) => ({ labels: { [name]: `p${PERCENTILES[at]}` }, points })),
  );
  return { series, stats: results[0].stats, isPartial: false };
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
