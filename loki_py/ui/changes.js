/** "What changed?": what is over-represented in the range, compared with the time before it. */

import { el, link } from "./dom.js";
import { estimateOf, insightsOf, percentOf, sampleNote } from "./insights.js";
import { withMatcher, withStage } from "./logql.js";
import { summarize } from "./parse.js";
import { filterButtons, patternText } from "./patterns.js";
import { go } from "./state.js";
import { drawLine } from "./text.js";
import { msOf, rangeName } from "./time.js";

const EXAMPLE_CHARS_MAX = 400;
const SERVICES_MAX = 3;

/** Draw what became more frequent in a query's lines, compared with the time before the range.
 * @param {HTMLElement} host
 * @param {TimeRange} range
 */
export async function drawChanges(host, query, range, signal) {
  const { changes, selection, baseline, sampled } = await insightsOf(
    "changes",
    query,
    range,
    signal,
  );
  const [during, before] = [selection, baseline].map(({ start, end }) =>
    el("b", rangeName({ from: String(msOf(start)), to: String(msOf(end)) })),
  );
  const notes = [
    sampleNote(selection.sampled ? selection : baseline),
    "Drag over the bars to select a spike",
  ];
  const head = el(
    "p.compared",
    during,
    " compared with ",
    before,
    el("span.note", notes.filter(Boolean).join(" · ")),
  );
  if (!changes.length) {
    const explanation = baseline.lines
      ? `Nothing stands out against the ${baseline.lines.toLocaleString("en")} earlier lines.`
      : "There are no earlier lines to compare with.";
    return host.replaceChildren(head, el("h2", explanation));
  }
  host.replaceChildren(
    head,
    el(
      "ol.changes",
      changes.map((change) => rowOf(change, query, sampled)),
    ),
  );
}

function rowOf(change, query, isSampled) {
  const { kind, name, operator, value, ratio, services, related, within } = change;
  const isLabel = change.source === "label" && operator === "=" && !within;
  const only = isLabel ? withMatcher(query, name, "=", value) : withStage(query, change.filter);
  const title = [
    name && el("span.note", `${name} ${operator === "|>" ? "like" : operator} `),
    ...(operator === "|>" ? patternText(value) : [value]),
  ];
  const example = el("p.example");
  const { message, rest } = summarize({ line: change.example, level: "" });
  drawLine(example, `${message} ${rest}`, null, EXAMPLE_CHARS_MAX);
  const more = services.length > SERVICES_MAX ? ` and ${services.length - SERVICES_MAX} more` : "";
  const common = related.map((each) =>
    link(`${each.name} ${each.operator} ${each.value}`, () =>
      go({ view: "lines", query: withStage(only, each.filter) }),
    ),
  );
  const hasServices = kind !== "service" && services.length > 0;
  return el(
    "li",
    el("b.ratio", ratio === null ? "new" : `${isSampled ? "~" : ""}${+ratio.toPrecision(2)}×`),
    el(
      "div.finding",
      link(title, () => go({ view: "lines", query: only }), {
        class: "link cause",
        title: "Show these lines",
      }),
      el(
        "p.related",
        el(
          "span.note",
          kind,
          hasServices && ` in ${services.slice(0, SERVICES_MAX).join(", ")}${more}`,
        ),
        within &&
          el("span.note", `among lines with ${within.name} ${within.operator} ${within.value}`),
        common,
      ),
      example,
    ),
    el(
      "div.shares",
      shareBar("now", change.share, isSampled),
      shareBar("before", change.baselineShare, isSampled),
      el("span.note", `${estimateOf(change.lines, isSampled)} lines`),
    ),
    filterButtons(`this ${kind}`, only, withStage(query, change.exclude)),
  );
}

function shareBar(label, share, isSampled) {
  const bar = el(
    "div.value",
    el("span", label),
    el("span.gap"),
    el("span", percentOf(share, isSampled)),
  );
  bar.style.setProperty("--share", `${share * 100}%`);
  return bar;
}
