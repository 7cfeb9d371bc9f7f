/** Query overview: the histogram of lines by level, the cost display and the cost confirmation. */

import { countsOf, requestLoki } from "./api.js";
import { byId, el, link, svg, tableOf } from "./dom.js";
import { LEVEL_NAMES, levelFilter } from "./levels.js";
import { isMetric, partsOf, withStage } from "./logql.js";
import { choose, openDialog } from "./popup.js";
import { goTo } from "./range.js";
import { isCheap } from "./reading.js";
import { go, state, storage } from "./state.js";
import {
  clockOf,
  counted,
  countOf,
  dayOf,
  nsOf,
  shortOf,
  sizeOf,
  spanOf,
  ticksOf,
  withBaseline,
} from "./time.js";

const HEIGHT = 96;

/** The default query size, in bytes to read, above which the user must confirm a query. */
const CONFIRM_BYTES = 5e9;
const STATS_TIMEOUT_MS = 5_000;
const SIZES = [1e6, 1e9, 5e9, 2e10, 1e11, 1e12];

/** Draws bars {ms, counts}; calls `onZoom(fromMs, toMs)` when a range is chosen. */
class Histogram {
  constructor(host, onZoom) {
    this.host = host;
    this.onZoom = onZoom;
    this.bars = [];
    this.stepMs = 0;
    this.scale = el("div.scale", { "aria-hidden": "true" });
    this.chart = svg("svg", { preserveAspectRatio: "none", role: "img" });
    this.axis = el("div.axis", { "aria-hidden": "true" });
    this.tooltip = el("div.pointed", { hidden: true });
    host.append(this.chart, this.scale, this.axis, this.tooltip);
    new ResizeObserver(() => this.#drawAxis()).observe(this.axis);
    host.addEventListener("pointerdown", (event) => this.#begin(event));
    host.addEventListener("pointermove", (event) => this.#move(event));
    host.addEventListener("pointerup", () => this.#end());
    host.addEventListener("pointerleave", () => (this.tooltip.hidden = true));
    host.addEventListener("pointercancel", () => this.#select(null));
  }

  /** Replace the bars. Bars before `paleBeforeMs` are the baseline and are drawn pale. */
  show(bars, stepMs, paleBeforeMs = 0) {
    Object.assign(this, { bars, stepMs, started: null });
    const max = Math.max(1, ...bars.map(({ counts }) => sumOf(counts)));
    const rects = bars.flatMap(({ ms, counts }, at) => {
      let bottom = HEIGHT;
      return LEVEL_NAMES.filter((level) => counts[level]).map((level) => {
        const height = Math.max(1, (counts[level] / max) * (HEIGHT - 4));
        bottom -= height;
        const place = {
          x: at * 10 + 1,
          y: bottom,
          width: 8,
          height,
          opacity: ms + stepMs / 2 < paleBeforeMs && 0.4,
        };
        return svg(`rect.fill-${level}`, place);
      });
    });
    this.chosen = svg("rect.picked", { y: 0, height: HEIGHT, width: 0 });
    this.chart.setAttribute("viewBox", `0 0 ${Math.max(1, bars.length) * 10} ${HEIGHT}`);
    this.chart.setAttribute("aria-label", `${counted(sumOf(totalsOf(bars)), "line")} over time`);
    this.chart.replaceChildren(this.chosen, ...rects);
    this.scale.replaceChildren(
      ...(bars.length ? [max, max / 2, 0] : []).map((count) =>
        el("span", count % 1 && count < 10 ? "" : shortOf(count)),
      ),
    );
    this.#drawAxis();
  }

  #drawAxis() {
    const { bars, stepMs } = this;
    if (!bars.length) return this.axis.replaceChildren();
    const fromMs = bars[0].ms;
    const [spanMs, width] = [bars.length * stepMs, this.axis.clientWidth || 1];
    this.axis.replaceChildren(
      ...ticksOf(fromMs, fromMs + spanMs * (1 - 45 / width), width / 90).map(([ms, text]) => {
        const tick = el("span", text);
        tick.style.left = `${((ms - fromMs) / spanMs) * 100}%`;
        return tick;
      }),
    );
  }

  #barAt(event) {
    const { left, width } = this.chart.getBoundingClientRect();
    const at = Math.floor(((event.clientX - left) / width) * this.bars.length);
    return Math.min(this.bars.length - 1, Math.max(0, at));
  }

  #begin(event) {
    if (!this.bars.length || event.button) return;
    this.host.setPointerCapture(event.pointerId);
    this.started = this.#barAt(event);
    this.#select([this.started, this.started]);
  }

  #move(event) {
    if (!this.bars.length) return;
    const at = this.#barAt(event);
    if (this.started != null) this.#select([this.started, at].sort((a, b) => a - b));
    const { ms, counts } = this.bars[at];
    const parts = LEVEL_NAMES.filter((level) => counts[level]).map((level) =>
      el(`span.key.level-${level}`, `${level} ${countOf(counts[level])}`),
    );
    const day = dayOf(this.bars[0].ms) === dayOf(this.bars.at(-1).ms) ? "" : dayOf(ms).slice(5);
    const time = `${day} ${clockOf(ms)} – ${clockOf(ms + this.stepMs)}`;
    this.tooltip.replaceChildren(el("b", time), ...(parts.length ? parts : ["no lines"]));
    this.tooltip.hidden = false;
    const { left, width } = this.host.getBoundingClientRect();
    const maxLeft = width - this.tooltip.offsetWidth - 8;
    this.tooltip.style.left = `${Math.max(8, Math.min(event.clientX - left + 12, maxLeft))}px`;
  }

  #end() {
    const { range } = this;
    this.started = null;
    this.#select(null);
    if (range) this.onZoom(this.bars[range[0]].ms, this.bars[range[1]].ms + this.stepMs);
  }

  #select(range) {
    this.range = range;
    if (!this.chosen) return;
    this.chosen.setAttribute("x", range ? range[0] * 10 : 0);
    this.chosen.setAttribute("width", range ? (range[1] - range[0] + 1) * 10 : 0);
  }
}

const host = byId("histogram");
const meta = byId("meta");
const histogram = new Histogram(host, goTo);
let storedBytes = 0;

/** Return the bytes that a query's streams hold in a range, 0 if the request fails. */
async function bytesOf(query, { fromMs, toMs }, signal) {
  const params = { query: partsOf(query)?.selector, start: nsOf(fromMs), end: nsOf(toMs) };
  return requestLoki("index/stats", params, { signal }).then(
    ({ bytes }) => bytes,
    () => 0,
  );
}

/** Return whether to run a query; if the query may be expensive, ask the user first. */
export async function confirmIfExpensive(query, range, signal) {
  storedBytes = 0;
  if (isCheap(query)) return true;
  const timeout = new Promise((resolve) => setTimeout(resolve, STATS_TIMEOUT_MS, 0));
  storedBytes = await Promise.race([bytesOf(query, range, signal), timeout]);
  if (storedBytes <= storage.get("dear", CONFIRM_BYTES)) return true;
  const text = `These streams have ${sizeOf(storedBytes)} in this range. To read less, shorten the range or add a label filter.`;
  const choice = await openDialog("This query may be expensive", el("p", text), [
    ["", "Cancel"],
    ["run", "Run it"],
  ]);
  return choice === "run";
}

/** Let the user choose the size above which a query needs a confirmation. */
export const chooseCostLimit = () =>
  choose(byId("more"), {
    label: "Confirm queries that may read more than",
    load: async () => SIZES.map((bytes) => ({ text: sizeOf(bytes), bytes })),
    onChoose: ({ bytes }) => storage.set("dear", bytes),
  });

/** Draw the histogram and the counts by level.
 *
 * In the "What changed?" view, the histogram also covers the baseline period. */
export async function drawCounts(query, range, signal) {
  host.hidden = isMetric(query);
  if (host.hidden) return byId("counts").replaceChildren();
  const drawn = state.view === "changes" ? withBaseline(range) : range;
  const ranges = [...new Set([range, drawn])];
  const bars = await Promise.all(ranges.map((each) => countsOf(query, each, signal))).catch(
    (error) => {
      if (!signal.aborted) histogram.show([], 0);
      throw error;
    },
  );
  histogram.show(bars.at(-1), drawn.stepMs, range.fromMs);
  const totals = totalsOf(bars[0]);
  const levels = LEVEL_NAMES.filter((level) => totals[level]);
  byId("counts").replaceChildren(
    el("span", el("b", countOf(sumOf(totals))), sumOf(totals) === 1 ? " line" : " lines"),
    ...levels.map((level) => {
      const only = () => go({ query: withStage(state.query, `| ${levelFilter(level)}`) });
      const props = { class: `link key level-${level}`, title: "Only lines of this level" };
      return link(`${level} ${countOf(totals[level])}`, only, props);
    }),
  );
}

/** Remove the bars, the counts and the cost of the previous query. */
export function clearHistogram() {
  histogram.show([], 0);
  byId("counts").replaceChildren();
  byId("cost").replaceChildren();
}

/** Show or hide the busy indicator. */
export const showBusy = (isBusy) => meta.classList.toggle("busy", isBusy);

/** Show how much a query read and how long it took; a click shows what it skipped. */
export async function drawCost(stats, query, range, signal) {
  const { totalBytesProcessed: bytes, execTime } = stats.summary;
  // The store does not tell a restricted user how much it has read.
  if (stats.restricted) return byId("cost").replaceChildren(el("b", spanOf(execTime)));
  storedBytes ||= await bytesOf(query, range, signal);
  const rest = storedBytes > bytes * 1.5 ? ` of ${sizeOf(storedBytes)}, skipped the rest` : "";
  const text = ["read ", el("b", sizeOf(bytes)), `${rest} · `, el("b", spanOf(execTime))];
  byId("cost").replaceChildren(
    link(text, () => openDialog("What the query read", costTable(stats))),
  );
}

function costTable({ summary, skipped = {}, cache = null }) {
  const rows = [
    ["lines read", summary.totalLinesProcessed],
    ["lines that match", summary.totalPostFilterLines],
    ["bytes read", summary.totalBytesProcessed],
    ["seconds in the queue", +summary.queueTime.toFixed(3)],
    ["seconds of execution", +summary.execTime.toFixed(3)],
    ["partial results from the cache", cache?.result?.entriesFound ?? 0],
  ];
  for (const [kind, reasons] of Object.entries(skipped)) {
    for (const [reason, count] of Object.entries(reasons)) {
      if (count)
        rows.push([
          `${kind}, ${reason.replace(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`)}`,
          count,
        ]);
    }
  }
  return tableOf(
    ["measure", "number"],
    rows.map(([name, count]) => [name, countOf(count)]),
  );
}

/** Return the total of an object that maps levels to counts. */
const sumOf = (counts) => Object.values(counts).reduce((sum, one) => sum + one, 0);

/** Return the total line count of each level over all bars. */
function totalsOf(bars) {
  const totals = {};
  for (const { counts } of bars) {
    for (const level in counts) totals[level] = (totals[level] ?? 0) + counts[level];
  }
  return totals;
}
