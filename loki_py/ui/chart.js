/** Draws metric series as a line chart, a bar chart or a table, with a hover tooltip. */

import { el, link, spoken, svg, tableOf } from "./dom.js";
import { levelOf } from "./levels.js";
import { clockOf, countOf, dayOf, numberOf, ticksOf } from "./time.js";

const [HEIGHT, LEFT, BOTTOM] = [280, 68, 20];
const SERIES_MAX = 40;
const ROWS_MAX = 500;
const HUES = 8;

/** Return the display name of a series, built from its labels. */
export const nameOf = (labels, isAlone = true) =>
  Object.entries(labels)
    .map(([name, value]) => `${name}=${value}`)
    .join(" ") || (isAlone ? "result" : "without these labels");

/** Return the highest finite value of a series. */
export const peakOf = ({ points }) =>
  Math.max(...points.map(([, value]) => value).filter(Number.isFinite));

/** Return as many series as can be shown, the highest first. */
export const largestOf = (series) =>
  series
    .map((each) => [peakOf(each), each])
    .sort((a, b) => b[0] - a[0])
    .slice(0, SERIES_MAX)
    .map(([, each]) => each);

const cutNote = ({ length }) =>
  length > SERIES_MAX ? `The largest ${SERIES_MAX} of ${countOf(length)} series. ` : "";

/** Return a sparkline of [[ms, value]] points. */
export function sparkOf(points, { fromMs, toMs }) {
  const max = Math.max(1, ...points.map(([, value]) => value));
  const x = (ms) => (((ms - fromMs) / (toMs - fromMs)) * 120).toFixed(1);
  const line = points
    .map(([ms, value]) => `${x(ms)},${(20 - (value / max) * 18).toFixed(1)}`)
    .join(" ");
  return svg(
    "svg.spark",
    { viewBox: "0 0 120 20", "aria-hidden": "true" },
    svg("polyline", { points: line }),
  );
}

/** Draw series as lines or bars; `filtersOf(labels)` returns the buttons of a legend row.
 *
 * Without series, the host is left empty.
 * @param {HTMLElement} host
 * @param {Series[]} series
 * @param {TimeRange} range
 */
export function drawChart(
  host,
  series,
  { fromMs, toMs, stepMs },
  { shape = "lines", filtersOf = null, amountOf = null },
) {
  if (!series.length) return host.replaceChildren();
  const shown = largestOf(series).map((each, at) => ({
    ...each,
    name: each.name ?? nameOf(each.labels, series.length === 1),
    hue: each.labels.detected_level
      ? `level-${levelOf(each.labels.detected_level)}`
      : `hue-${at % HUES}`,
    values: new Map(each.points),
    isShown: true,
  }));
  let width = 0;
  const label = `${series.length} series`;
  const chart = svg("svg.chart", {
    role: "img",
    "aria-label": label,
  });
  const tooltip = el("div.pointed", { hidden: true });
  const frame = el("div.frame", chart, tooltip);
  const times = [];
  // Points lie on a grid of steps, which need not begin with the range.
  const [gridMs] = shown[0].points[0];
  const firstMs = gridMs - Math.floor((gridMs - fromMs) / stepMs) * stepMs;
  for (let ms = firstMs; ms < toMs + stepMs; ms += stepMs) times.push(ms);
  const x = (ms) => LEFT + ((ms - fromMs) / (times.at(-1) - fromMs)) * (width - LEFT - 8);
  const redraw = () => {
    width = Math.max(300, host.clientWidth - 28);
    chart.setAttribute("viewBox", `0 0 ${width} ${HEIGHT}`);
    const visible = shown.filter(({ isShown }) => isShown);
    // Bars are stacked, which negative values cannot be.
    const isBars =
      shape === "bars" && visible.every(({ points }) => points.every(([, v]) => !(v < 0)));
    const tops = times.map((ms) => visible.map(({ values }) => values.get(ms) || 0));
    const max = Math.max(
      ...tops.map((all) => (isBars ? all.reduce((a, b) => a + b, 0) : Math.max(0, ...all))),
      0,
    );
    const min = isBars ? 0 : Math.min(...tops.map((all) => Math.min(0, ...all)));
    const [bottom, top] = [min < 0 ? -niceTop(-min) : 0, niceTop(max)];
    const y = (value) =>
      HEIGHT - BOTTOM - ((value - bottom) / (top - bottom)) * (HEIGHT - BOTTOM - 10);
    const marks = isBars
      ? barsOf(visible, times, x, y)
      : visible.map((each) => lineOf(each, times, x, y));
    chart.replaceChildren(
      ...axesOf([bottom, top], times, width, x, y, amountOf ?? compactOf),
      ...marks,
    );
  };
  frame.addEventListener("pointermove", (event) => {
    const part = (event.clientX - chart.getBoundingClientRect().left - LEFT) / (width - LEFT - 8);
    const ms =
      times[Math.min(times.length - 1, Math.max(0, Math.round(part * (times.length - 1))))];
    const lines = shown
      .filter(({ isShown, values }) => isShown && values.has(ms))
      .sort((a, b) => b.values.get(ms) - a.values.get(ms))
      .slice(0, 12);
    tooltip.replaceChildren(
      el("b", `${dayOf(ms).slice(5)} ${clockOf(ms)}`),
      ...lines.map(({ name, hue, values }) =>
        el(`span.key.${hue}`, `${name}: ${(amountOf ?? numberOf)(values.get(ms))}`),
      ),
    );
    tooltip.hidden = false;
    tooltip.style.left = `${Math.min(x(ms) + 12, width - tooltip.offsetWidth)}px`;
  });
  frame.addEventListener("pointerleave", () => (tooltip.hidden = true));
  redraw();
  new ResizeObserver(redraw).observe(frame);
  host.replaceChildren(frame, legendOf(shown, redraw, filtersOf, amountOf ?? numberOf));
  if (cutNote(series)) host.prepend(el("p.note", cutNote(series)));
}

function niceTop(max) {
  if (!(max > 0)) return 1;
  const power = 10 ** Math.floor(Math.log10(max));
  return power * [1, 2, 5, 10].find((factor) => max <= factor * power * 1.0001);
}

const lineOf = ({ values, hue }, times, x, y) => {
  let isDrawing = false;
  const path = times.map((ms) => {
    const value = values.get(ms);
    const move = isDrawing ? "L" : "M";
    isDrawing = Number.isFinite(value);
    return isDrawing ? `${move}${x(ms).toFixed(1)} ${y(value).toFixed(1)}h.01` : "";
  });
  return svg(`path.line.${hue}`, { d: path.join("") });
};

const barsOf = (series, times, x, y) =>
  times.flatMap((ms) => {
    let sum = 0;
    const width = Math.max(1, (x(times[1] ?? ms + 1) - x(times[0])) * 0.8);
    return series
      .filter(({ values }) => values.get(ms) > 0)
      .map(({ values, hue }) => {
        const [bottom, top] = [y(sum), y(sum + values.get(ms))];
        sum += values.get(ms);
        return svg(`rect.bar.${hue}`, {
          x: x(ms) - width / 2,
          y: top,
          width,
          height: Math.max(0.5, bottom - top),
        });
      });
  });

const compactOf = (value) =>
  value.toLocaleString("en", { notation: "compact", maximumSignificantDigits: 4 });

function axesOf([bottom, top], times, width, x, y, valueText) {
  const values = [0, 0.25, 0.5, 0.75, 1].map((part) => bottom + part * (top - bottom));
  const rows = values.flatMap((value) => [
    svg("path.rule", { d: `M${LEFT} ${y(value)}H${width}` }),
    svg("text", { x: LEFT - 6, y: y(value) + 4, "text-anchor": "end" }, valueText(value)),
  ]);
  const ticks = ticksOf(times[0], times.at(-1), width / 90);
  const place = (ms) => ({ x: x(ms), y: HEIGHT - 4, "text-anchor": "middle" });
  return [...rows, ...ticks.map(([ms, text]) => svg("text", place(ms), text))];
}

/** Return the legend table; clicking a name hides or shows its series. */
function legendOf(series, redraw, filtersOf, amountOf) {
  const rowOf = (each) => {
    const values = [...each.values.values()].filter(Number.isFinite);
    const mean = values.reduce((a, b) => a + b, 0) / (values.length || 1);
    const toggle = (event) => {
      each.isShown = !each.isShown;
      event.currentTarget.setAttribute("aria-pressed", String(each.isShown));
      redraw();
    };
    const props = { class: `link key ${each.hue}`, "aria-pressed": "true" };
    return [
      link(each.name, toggle, props),
      ...[values.at(-1) ?? 0, mean, Math.max(...values)].map(amountOf),
      filtersOf?.(each.labels),
    ];
  };
  return tableOf(["series", "last", "mean", "highest", spoken("filters")], series.map(rowOf));
}

/** Return the points as a table: a row for each time, the newest first. A download has them all. */
export function pointTable(series) {
  const times = [...new Set(series.flatMap(({ points }) => points.map(([ms]) => ms)))];
  times.sort((a, b) => b - a);
  const namesOf = (some) => [
    "time",
    ...some.map(({ labels }) => nameOf(labels, series.length === 1)),
  ];
  const rowsOf = (some, when, timeOf, textOf) => {
    const columns = some.map(({ points }) => new Map(points));
    return when.map((ms) => [
      timeOf(ms),
      ...columns.map((each) => (each.has(ms) ? textOf(each.get(ms)) : "")),
    ]);
  };
  const download = async () => {
    const rows = rowsOf(series, times, (ms) => new Date(ms).toISOString(), String);
    (await import("./download.js")).saveTable("values", [namesOf(series), ...rows]);
  };
  const shown = largestOf(series);
  const rows = rowsOf(
    shown,
    times.slice(0, ROWS_MAX),
    (ms) => `${dayOf(ms)} ${clockOf(ms)}`,
    numberOf,
  );
  const newest =
    times.length > ROWS_MAX && `The newest ${ROWS_MAX} of ${countOf(times.length)} times. `;
  const note = el("p.note", cutNote(series), newest, link("Download all as CSV", download));
  return el("div.points", note, tableOf(namesOf(shown), rows));
}
