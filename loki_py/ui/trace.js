/** The trace view: the lines of one request in all services, in order of time. */

import { entriesOf, placeOf } from "./api.js";
import { el, link } from "./dom.js";
import { insightsOf } from "./insights.js";
import { ALL, escaped } from "./logql.js";
import { go, state } from "./state.js";
import { counted, msOf, rangeName, spanOf } from "./time.js";

const AROUND_MS = 36e5;

/** Show the lines of the state's trace in `list`, and a timeline of its services in `host`.
 * @param {import("./lines.js").LineList} list
 * @param {TimeRange} range
 */
export async function drawTrace(host, list, query, range, signal) {
  host.replaceChildren();
  list.show([]);
  // The filters and the range that led to a line would hide the rest of its request.
  const ms = msOf(placeOf(state.line).ns);
  const around = { fromMs: ms - AROUND_MS, toMs: ms + AROUND_MS };
  const { result, ids } = await insightsOf("trace", ms ? ALL : query, ms ? around : range, signal, {
    id: state.trace,
  });
  const entries = entriesOf(result, false, ids);
  list.onEnd = () => {};
  list.show(entries, { highlight: new RegExp(escaped(state.trace), "gi"), isSearch: false });
  host.replaceChildren(...(entries.length ? timelineOf(entries, list) : notFound()));
  if (ms) list.choose(entries.findIndex(({ id }) => id.startsWith(state.line)));
}

function notFound() {
  const wider = ["24h", "7d", "30d"].map((length) => {
    const range = { from: `now-${length}`, to: "now" };
    return link(rangeName(range), () => go({ ...range, line: "" }));
  });
  return [el("p", el("b", "No line in this range has this id."), "Search further back:", wider)];
}

/** @param {Entry[]} entries */
function timelineOf(entries, list) {
  const secondsOf = ({ ns }) => Number(BigInt(ns) - BigInt(entries[0].ns)) / 1e9;
  const total = secondsOf(entries.at(-1));
  const serviceOf = ({ stream }) => stream.service_name ?? "";
  const services = [...new Set(entries.map(serviceOf))];
  const rows = services.map((service) => {
    const own = entries.filter((entry) => serviceOf(entry) === service);
    const marks = own.map((entry) => {
      const mark = el(`i.level-${entry.level}`);
      mark.style.left = `${(100 * secondsOf(entry)) / (total || 1)}%`;
      return mark;
    });
    const error = own.find(({ level }) => level === "error");
    const show = () => list.choose(entries.indexOf(error ?? own[0]));
    return el(
      "li",
      link(service, show, { title: `Go to its first ${error ? "error" : "line"}` }),
      el("span.track", marks),
      el(
        error ? "span.problem" : "span.note",
        error && "error ",
        `+${spanOf(secondsOf(error ?? own[0]))}`,
      ),
    );
  });
  const size = `${counted(entries.length, "line")} in ${counted(services.length, "service")}`;
  const at = entries.findIndex(({ level }) => level === "error");
  const error = at >= 0 && link(`First error: ${serviceOf(entries[at])}`, () => list.choose(at));
  return [el("p", el("b", size), el("span.note", spanOf(total)), error), el("ol", rows)];
}
