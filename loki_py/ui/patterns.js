/** The patterns view: the line count of each pattern, in total and over time. */

import { sparkOf } from "./chart.js";
import { el, link, spoken, tableOf } from "./dom.js";
import { estimateOf, insightsOf, percentOf, sampleNote } from "./insights.js";
import { levelOf } from "./levels.js";
import { withStage } from "./logql.js";
import { go } from "./state.js";
import { clockOf, countOf, dayOf, msOf } from "./time.js";

const PATTERNS_MAX = 100;

/** Draw the patterns; return how many there are.
 * @param {HTMLElement} host
 * @param {TimeRange} range
 */
export async function drawPatterns(host, query, range, signal) {
  const found = await insightsOf("patterns", query, range, signal, { limit: PATTERNS_MAX });
  const { patterns, sampled, distinct } = found;
  const rows = patterns.map((each) => {
    const [only, without] = [each.filter, each.exclude].map((stages) => withStage(query, stages));
    const notes = [each.services.join(", "), (sampled ? "~" : "") + seenOf(each)];
    return [
      [
        link(patternText(each.pattern || "(empty)"), () => go({ view: "lines", query: only }), {
          class: "link pattern",
          title: each.example,
        }),
        el("span.note.services", notes.filter(Boolean).join(" · ")),
      ],
      el(`span.key.level-${levelOf(each.level)}`, estimateOf(each.lines, sampled)),
      percentOf(each.share, sampled),
      sparkOf([...each.counts.entries()], { fromMs: 0, toMs: each.counts.length - 1 }),
      filterButtons("this pattern", only, without, "patterns"),
    ];
  });
  const cut =
    distinct > rows.length && `The ${rows.length} most frequent of ${countOf(distinct)} patterns`;
  const table = el(
    "div.patterns",
    el("p.note", [cut, sampleNote(found)].filter(Boolean).join(" · ")),
    tableOf(["pattern", "lines", "share", spoken("over time"), spoken("filters")], rows),
  );
  host.replaceChildren(...(rows.length ? [table] : []));
  return distinct;
}

/** Return when a pattern was first and last seen; today's times have no date. */
function seenOf({ firstSeen, lastSeen }) {
  const [first, last] = [firstSeen, lastSeen]
    .map(msOf)
    .map((ms) =>
      dayOf(ms) === dayOf(Date.now()) ? clockOf(ms) : `${dayOf(ms).slice(5)} ${clockOf(ms)}`,
    );
  return first === last ? first : `${first} – ${last}`;
}

/** Return a pattern with its placeholders dimmed. */
export const patternText = (pattern) =>
  pattern.split("<_>").flatMap((part, at) => (at ? [el("span.note", "‹…›"), part] : [part]));

/** Return a + button that lists the query `only`, and a − button that shows `without` in a view. */
export function filterButtons(what, only, without, view = "lines") {
  const sign = (text, shown, label) =>
    link(text, () => go(shown), { class: "link pm", "aria-label": label, title: label });
  return el(
    "span",
    sign("+", { view: "lines", query: only }, `Only ${what}`),
    sign("−", { view, query: without }, `Without ${what}`),
  );
}
