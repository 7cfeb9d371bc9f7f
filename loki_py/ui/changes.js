/** "What changed?": new errors, stops, jumps and shifts, compared with the time before. */

import { el, link } from "./dom.js";
import { insightsOf, linesText, percentOf, sampleNote } from "./insights.js";
import { withMatcher, withStage } from "./logql.js";
import { summarize } from "./parse.js";
import { filterButtons, patternText } from "./patterns.js";
import { go } from "./state.js";
import { drawLine } from "./text.js";
import { clockOf, counted, countOf, msOf, rangeName } from "./time.js";

const EXAMPLE_CHARS_MAX = 400;
const SERVICES_MAX = 3;

/** Draw what changed in a query's lines, compared with the time before the range.
 * @param {HTMLElement} host
 * @param {TimeRange} range
 */
export async function drawChanges(host, query, range, signal) {
  const { changes, weaker, selection, baseline } = await insightsOf(
    "changes",
    query,
    range,
    signal,
  );
  if (!selection.lines && !baseline.lines) return host.replaceChildren();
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
  const listOf = (found) =>
    el(
      "ol.changes",
      found.map((change) => rowOf(change, query, baseline)),
    );
  const nothing = baseline.lines
    ? `Nothing stands out against the ${counted(baseline.lines, "earlier line")}.`
    : "There are no earlier lines to compare with.";
  host.replaceChildren(head, changes.length ? listOf(changes) : el("h2", nothing));
  if (weaker.length) {
    const summary = el("summary", `${counted(weaker.length, "weaker signal")}, possibly chance`);
    host.append(el("details.weaker", summary, listOf(weaker)));
  }
}

function badgeOf({ category, baselineLines, lines, expectedLines, exact }) {
  const growth = `${exact ? "" : "~"}${+(lines / Math.max(0.1, expectedLines)).toPrecision(2)}×`;
  const texts = { errors: `${baselineLines ? growth : "new"} errors`, shift: `${growth} lines` };
  return el(`b.ratio.${category}`, texts[category] ?? category);
}

function rowOf(change, query, baseline) {
  const { category, kind, name, operator, value, services, related, within } = change;
  const isSampled = !change.exact;
  const isLabel = change.source === "label" && operator === "=" && !within;
  const only = isLabel ? withMatcher(query, name, "=", value) : withStage(query, change.filter);
  // The lines of what stopped are before the selection.
  const range = category === "stopped" ? { from: String(msOf(baseline.start)) } : {};
  const show = (lines) => go({ view: "lines", query: lines, ...range });
  const title = [
    name && el("span.note", `${name} ${operator === "|>" ? "like" : operator} `),
    ...(operator === "|>" ? patternText(value) : [value]),
  ];
  const example = el("p.example");
  const { message, rest } = summarize({ line: change.example, level: "" });
  drawLine(example, `${message} ${rest}`, null, EXAMPLE_CHARS_MAX);
  const more = services.length > SERVICES_MAX ? ` and ${services.length - SERVICES_MAX} more` : "";
  const isNews = (each) => each.name !== "service_name" || !services.includes(each.value);
  const common = related
    .filter(isNews)
    .map((each) =>
      link(each.name ? `${each.name} ${each.operator} ${each.value}` : each.value, () =>
        show(withStage(only, each.filter)),
      ),
    );
  const hasServices = kind !== "service" && services.length > 0;
  return el(
    "li",
    badgeOf(change),
    el(
      "div.finding",
      link(title, () => show(only), {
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
        category === "stopped" &&
          el("span.note", `last seen ${isSampled ? "~" : ""}${clockOf(msOf(change.lastSeen))}`),
        /[<>]/.test(within?.operator) &&
          el("span.note", `among lines with ${within.name} ${within.operator} ${within.value}`),
        common,
      ),
      example,
    ),
    el(
      "div.shares",
      shareBar("now", change.share, isSampled),
      shareBar("before", change.baselineShare, isSampled),
      el(
        "span.note",
        `${linesText(change.lines, isSampled)}, ${countOf(Math.round(change.expectedLines))} expected`,
      ),
    ),
    category !== "stopped" && filterButtons(`this ${kind}`, only, withStage(query, change.exclude)),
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
