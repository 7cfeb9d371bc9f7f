/** The patterns view: the line count of each pattern, in total and over time. */

import { sparkOf } from "./chart.js";
import { el, link, spoken, tableOf } from "./dom.js";
import { estimateOf, insightsOf, percentOf, sampleNote } from "./insights.js";
import { levelOf } from "./levels.js";
import { withStage } from "./logql.js";
import { go } from "./state.js";

const PATTERNS_MAX = 100;

/** Draw the patterns; return how many there are.
 * @param {HTMLElement} host
 * @param {TimeRange} range
 */
export async function drawPatterns(host, query, range, signal) {
  const found = await insightsOf("patterns", query, range, signal, { limit: PATTERNS_MAX });
  const rows = found.patterns.map(
    ({ pattern, level, lines, share, counts, services, example, filter, exclude }) => [
      el(
        "span",
        { title: example },
        patternText(pattern),
        el("span.note.services", services.join(", ")),
      ),
      el(`span.key.level-${levelOf(level)}`, estimateOf(lines, found.sampled)),
      percentOf(share, found.sampled),
      sparkOf([...counts.entries()], { fromMs: 0, toMs: counts.length - 1 }),
      filterButtons("this pattern", withStage(query, filter), withStage(query, exclude)),
    ],
  );
  const table = el(
    "div.patterns",
    tableOf(["pattern", "lines", "share", spoken("over time"), spoken("filters")], rows),
  );
  host.replaceChildren(...(rows.length ? [table, el("p.note", sampleNote(found))] : []));
  return rows.length;
}

/** Return a pattern with its placeholders dimmed. */
export const patternText = (pattern) =>
  pattern.split("<_>").flatMap((part, at) => (at ? [el("span.note", "‹…›"), part] : [part]));

/** Return a + button that runs the query `only`, and a − button that runs the query `without`. */
export function filterButtons(what, only, without) {
  const sign = (text, query, label) =>
    link(text, () => go({ view: "lines", query }), {
      class: "link pm",
      "aria-label": label,
      title: label,
    });
  return el("span", sign("+", only, `Only ${what}`), sign("−", without, `Without ${what}`));
}
