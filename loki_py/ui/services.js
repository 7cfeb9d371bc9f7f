/** The services overview: each service's line and error counts over time. */

import { el, link, spoken, svg, tableOf } from "./dom.js";
import { countsBy } from "./insights.js";
import { levelFilter } from "./levels.js";
import { withMatcher, withStage } from "./logql.js";
import { go } from "./state.js";
import { countOf } from "./time.js";

const BARS = 30;
const HEIGHT = 20;

/** Draw a row for each service, those with most errors first.
 * @param {HTMLElement} host
 * @param {TimeRange} range
 */
export async function drawServices(host, query, range, signal) {
  const onlyErrors = (lines) => withStage(lines, `| ${levelFilter("error")}`);
  const count = (lines, also) => countsBy(lines, "service_name", range, signal, also);
  const failing = count(onlyErrors(query)).then(({ series }) => barsByService(series, range));
  const mostFailing = async () =>
    [...(await failing)].sort((a, b) => sumOf(b[1]) - sumOf(a[1])).map(([name]) => name);
  const [all, errorBars] = await Promise.all([count(query, mostFailing), failing]);
  if (!all.series.length) return host.replaceChildren();
  const services = [...barsByService(all.series, range)].map(([name, lines]) => ({
    name,
    lines,
    errors: errorBars.get(name) ?? [],
  }));
  services.sort((a, b) => sumOf(b.errors) - sumOf(a.errors) || sumOf(b.lines) - sumOf(a.lines));
  const rows = services.map(({ name, lines, errors }) => {
    const own = withMatcher(query, "service_name", "=", name);
    const show = (text, chosen, title) =>
      link(text, () => go({ view: "lines", query: chosen }), { title });
    return [
      show(name, own, `Lines of ${name}`),
      chartOf(lines, errors),
      countOf(sumOf(lines)),
      sumOf(errors) ? show(countOf(sumOf(errors)), onlyErrors(own), `Errors of ${name}`) : "0",
    ];
  });
  const table = tableOf(["service", spoken("over time"), "lines", "errors"], rows);
  const note =
    all.isPartial &&
    el("p.note", `Only ${rows.length} services: the busiest, and those with most errors`);
  host.replaceChildren(el("div.overview", note, table));
}

const sumOf = (counts) => counts.reduce((sum, count) => sum + count, 0);

/** Map each service to its line counts, in at most `BARS` bars that each span whole steps.
 * @param {Series[]} series
 */
function barsByService(series, { fromMs, toMs, stepMs = 1 }) {
  const barMs = Math.ceil((toMs - fromMs) / stepMs / BARS) * stepMs;
  const count = Math.ceil((toMs - fromMs) / barMs);
  const found = new Map();
  for (const { labels, points } of series) {
    const name = labels.service_name ?? "";
    const bars = found.get(name) ?? Array(count).fill(0);
    for (const [endMs, lines] of points) {
      const at = Math.floor((endMs - 1 - fromMs) / barMs);
      if (at >= 0) bars[Math.min(at, count - 1)] += lines;
    }
    found.set(name, bars);
  }
  return found;
}

function chartOf(lines, errors) {
  const most = Math.max(1, ...lines);
  const path = (counts) =>
    counts
      .map((count, at) =>
        count ? `M${at} ${HEIGHT}v-${Math.max(1, (count / most) * HEIGHT)}h.8V${HEIGHT}z` : "",
      )
      .join("");
  return svg(
    "svg.spark",
    {
      viewBox: `0 0 ${lines.length} ${HEIGHT}`,
      preserveAspectRatio: "none",
      "aria-hidden": "true",
    },
    svg("path.fill-other", { d: path(lines) }),
    svg("path.fill-error", { d: path(errors) }),
  );
}
