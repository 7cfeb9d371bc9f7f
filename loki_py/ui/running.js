/** The admin view: status, queries, tenants, refused lines, storage, volume, deletes and rules. */

import { countingBy, pointsOf, request, requestLoki, valuesOf } from "./api.js";
import { nameOf, sparkOf } from "./chart.js";
import { el, link, showToast, spoken, tableOf } from "./dom.js";
import { percentOf } from "./insights.js";
import { ALL, selectorOf, withMatcher } from "./logql.js";
import { offerFor } from "./partial.js";
import { confirmed, openDialog } from "./popup.js";
import { refusalsOf } from "./refusals.js";
import { NAMESPACE, removeGroup } from "./rules.js";
import { go, state } from "./state.js";
import { ingestersOf, statusOf } from "./status.js";
import { clockOf, counted, countOf, dayOf, durationOf, nsOf, sizeOf } from "./time.js";
import { queriesOf, tenantsOf } from "./usage.js";

const STREAMS_MAX = 15;
const USAGE_ROWS_MAX = 30;
const when = (s) => `${dayOf(s * 1e3)} ${clockOf(s * 1e3)}`;
const note = (text) => el("p.note", text);
const tableOr = (text, heads, rows) => (rows.length ? tableOf(heads, rows) : note(text));

/** The sections of the admin view. Each loads independently and shows its own access errors. */
/** @type {Record<string, (range: TimeRange, signal: AbortSignal, redraw: Function, redrawAll: Function) => Promise<any>>} */
const PARTS = {
  Status: statusOf,
  Queries: queriesOf,
  Tenants: tenantsOf,
  "Refused lines": refusalsOf,
  "Ingesters of this tenant": ingestersOf,
  "Storage by service": serviceUsage,
  "Largest streams": volumes,
  "Streams with most labels": labels,
  Deletes: deletes,
  Rules: rules,
  Alerts: alerts,
  "Disk of this process": disk,
  "Compactor of this process": compactor,
};
const WIDE_PARTS = ["Status", "Queries", "Tenants", "Refused lines"];

/** Draw all sections into `host`. */
export function drawAdminView(host, range, signal) {
  const parts = Object.entries(PARTS).map(([title, draw]) => {
    const body = el("div", note("…"));
    const load = (isLater) =>
      draw(range, signal, redraw, () => drawAdminView(host, range, signal)).then(
        (content) => body.replaceChildren(...[content].flat()),
        (error) => {
          // The session was checked just before the first request.
          if (isLater && error.status === 401) return dispatchEvent(new CustomEvent("logged-out"));
          body.replaceChildren(note(errorMessageOf(error)), offerFor(error));
          body.parentElement.hidden = error.status === 404;
        },
      );
    const redraw = () => load(true);
    load(false);
    const isWide = WIDE_PARTS.includes(title);
    return el(
      isWide ? "section.part.wide" : "section.part",
      { "aria-label": title },
      el("h2", title),
      body,
    );
  });
  host.replaceChildren(el("div.parts", parts));
}

function errorMessageOf({ status, message }) {
  return status === 401 || status === 403
    ? "Your token does not have access to this section."
    : message;
}

async function serviceUsage(_, signal) {
  const open = (name) => go({ view: "lines", query: withMatcher(ALL, "service_name", "=", name) });
  const items = await requestLoki("usage", {}, { signal });
  const total = items.reduce((sum, { storedBytes }) => sum + storedBytes, 0);
  if (!total) return [note("The bucket has no lines yet. Ingesters hold new lines until a flush.")];
  const rows = items
    .slice(0, USAGE_ROWS_MAX)
    .map(({ name, storedBytes, lineBytes, lines }) => [
      name ? link(name, () => open(name)) : "none",
      `~${sizeOf(storedBytes)}`,
      percentOf(storedBytes / total),
      sizeOf(lineBytes),
      countOf(lines),
    ]);
  const more = items.length > rows.length ? ` The largest ${rows.length} of ${items.length}:` : "";
  return [
    note(`${sizeOf(total)} of flushed lines, of all times, without the index.${more}`),
    tableOf(["service", "stored", "share", "as text", "lines"], rows),
  ];
}

async function volumes({ fromMs, toMs, stepMs }, signal) {
  const names =
    (await requestLoki("labels", { start: nsOf(fromMs), end: nsOf(toMs) }, { signal })) ?? [];
  const volumeOf = (spanMs, most = STREAMS_MAX) =>
    `topk(${most}, sum by (${names.join(", ")}) (bytes_over_time(${ALL} [${durationOf(spanMs)}])))`;
  const [sums, steps] = await Promise.all([
    requestLoki("query", { query: volumeOf(toMs - fromMs), time: nsOf(toMs) }, { signal }),
    pointsOf(
      volumeOf(stepMs * 4, STREAMS_MAX * 10),
      { fromMs: fromMs + stepMs * 4, toMs, stepMs: stepMs * 4 },
      signal,
    ),
  ]);
  const found = new Map(steps.series.map(({ labels: own, points }) => [nameOf(own), points]));
  const sorted = sums.result.toSorted((a, b) => b.value[1] - a.value[1]);
  const rows = sorted.map(({ metric, value: [, bytes] }) => {
    const spark = sparkOf(found.get(nameOf(metric)) ?? [], { fromMs, toMs });
    const open = link(nameOf(metric), () => go({ view: "lines", query: selectorOf(metric) }));
    return [open, spark, sizeOf(bytes), `${sizeOf(bytes / ((toMs - fromMs) / 1e3))}/s`];
  });
  return tableOr("No lines in this range", ["stream", spoken("over time"), "bytes", "rate"], rows);
}

async function labels({ fromMs, toMs }, signal) {
  const series = await requestLoki("series", { start: nsOf(fromMs), end: nsOf(toMs) }, { signal });
  const sized = series
    .map((stream) => [Object.keys(stream).length, stream])
    .sort((a, b) => b[0] - a[0]);
  const values = Object.create(null);
  for (const stream of series) {
    for (const [name, value] of Object.entries(stream)) {
      values[name] ??= new Set();
      values[name].add(value);
    }
  }
  const widest = Object.entries(values)
    .sort((a, b) => b[1].size - a[1].size)
    .slice(0, 3);
  const most = widest.map(([name, all]) => `${name} (${all.size})`);
  return [
    el("p", `${counted(series.length, "stream")}. Most values: ${most.join(", ")}`),
    tableOf(
      ["stream", "labels"],
      sized.slice(0, 8).map(([count, stream]) => [nameOf(stream), count]),
    ),
  ];
}

async function disk(_, signal) {
  const names = {
    loki_ingester_wal_bytes_in_use: "write-ahead log",
    loki_ingester_head_bytes: "in memory",
    loki_ingester_block_files_bytes: "recent lines",
  };
  const text = await request("metrics", {}, { signal });
  const rows = [...text.matchAll(/^(loki_\w+) (\S+)$/gm)]
    .filter(([, name]) => name in names)
    .map(([, name, value]) => [names[name], sizeOf(Number(value))]);
  return tableOr("This process has no ingester.", ["data", "bytes"], rows);
}

async function compactor(_, signal) {
  const { running, due, done, set_aside: quarantined } = await request("compactor", {}, { signal });
  const now = running.length
    ? `Merging ${running[0].day} of ${running[0].tenant}`
    : "Nothing to merge now";
  const problems = [...done.filter(({ problem }) => problem), ...quarantined];
  const rows = problems.map((each) => [each.day, each.tenant, each.problem ?? each.reason]);
  return [
    el("p", `${now}; ${due.length} days are due, ${done.length} done.`),
    tableOr("No problems", ["day", "tenant", "problem"], rows),
  ];
}

async function rules(_, signal, _redraw, redrawAll) {
  const { data } = await request("prometheus/api/v1/rules", {}, { signal });
  const all = data.groups.flatMap((group) =>
    group.rules.map((rule) => ({ ...rule, group: group.name, namespace: group.file })),
  );
  const removeAlert = async (name) => {
    if (!(await confirmed("Remove", `the alert ${name}`))) return;
    await removeGroup(name).catch((error) => showToast(error.message));
    redrawAll(); // its alerts are gone too
  };
  const rows = all.map((rule) => [
    [rule.name, el("code.note.services", rule.query)],
    rule.group,
    rule.state ?? rule.type,
    rule.lastError || rule.health,
    rule.namespace === NAMESPACE && link("remove", () => removeAlert(rule.group)),
  ]);
  return tableOr("No rules", ["rule", "group", "state", "health", spoken("actions")], rows);
}

async function alerts(_, signal) {
  const { data } = await request("prometheus/api/v1/alerts", {}, { signal });
  const rows = data.alerts.map((alert) => [
    nameOf(alert.labels),
    alert.state,
    (alert.activeAt ?? "").slice(0, 19),
  ]);
  const { failing = [] } = await requestLoki("alert_receivers", {}, { signal }).catch(() => ({}));
  return [
    ...failing.map((name) => el("p.problem", `The webhook ${name} fails; see the server's log.`)),
    tableOr("No alerts", ["alert", "state", "since"], rows),
  ];
}

async function deletes(range, signal, redraw) {
  const found = await requestLoki("delete", {}, { signal });
  const cancel = async (id) => {
    await requestLoki("delete", { request_id: id }, { method: "DELETE" }).catch((error) =>
      showToast(error.message),
    );
    redraw();
  };
  const rows = found.map((each) => [
    each.query,
    `${when(each.start_time)} – ${when(each.end_time)}`,
    each.status,
    each.status === "received" && link("cancel", () => cancel(each.request_id)),
  ]);
  const query = state.query || ALL;
  const begin = link("Delete what this query finds…", () => remove(query, range, redraw), {
    id: "delete",
  });
  const table = tableOr("No delete requests", ["query", "range", "state", spoken("actions")], rows);
  return [table, el("p", begin, " ", el("code", query))];
}

/** Delete the lines that match a query, after the user has seen the line count and confirmed. */
async function remove(query, { fromMs, toMs }, redraw) {
  const endMs = Math.min(toMs, Date.now());
  try {
    const total = await totalOf(query, { fromMs, toMs: endMs });
    const text = `${counted(total, "line")} from ${when(fromMs / 1e3)} to ${when(endMs / 1e3)} will be permanently deleted:`;
    const what = el("div", el("p", text), el("code", query));
    if (
      (await openDialog("Delete lines", what, [
        ["", "Keep them"],
        ["delete", "Delete"],
      ])) !== "delete"
    )
      return;
    const start = new Date(fromMs).toISOString();
    const end = new Date(endMs - 1).toISOString().replace("Z", "999999Z"); // it is included
    await requestLoki("delete", { query, start, end }, { method: "POST" });
  } catch (error) {
    showToast(error.message);
  }
  redraw();
}

/** Return the exact number of lines that match a query in a range; it is never partial. */
async function totalOf(query, range) {
  const found = await valuesOf(countingBy(query, "detected_level"), { ...range, isStrict: true });
  return found.reduce((sum, { value }) => sum + value, 0);
}
