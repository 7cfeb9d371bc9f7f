/** Who uses the store: the running and the costliest queries, and the table of tenants. */

import { request } from "./api.js";
import { el, link, showToast, spoken, tableOf } from "./dom.js";
import { saveTable } from "./download.js";
import { percentOf } from "./insights.js";
import { confirmed, openDialog } from "./popup.js";
import { go } from "./state.js";
import { counted, countOf, nsOf, numberOf, sizeOf, spanOf } from "./time.js";

const GROUPS_MAX = 10;
const TENANTS_MAX = 1_000;
const WARNED_RATIO = 0.8;
const TEXT_CHARS_MAX = 300;

const note = (text) => el("p.note", text);
const secondsOf = (s) => `${numberOf(s)} s`;
const wide = (heads, rows) => el("div.scrolled", { tabindex: 0 }, tableOf(heads, rows));
const problemsOf = ({ warnings = [] }) => warnings.map((text) => el("p.problem", text));

/** Ask about all tenants; if the user may not, or this listener does not, about the current one. */
const ofAllOr = (all, own, params, options) =>
  request(all, params, options).catch((error) => {
    if (error.status !== 403 && error.status !== 404) throw error;
    return request(`loki/api/v1/${own}`, params, options);
  });

/** Return the content of the section on queries. */
export async function queriesOf(_, signal, redraw) {
  const found = await ofAllOr("queries", "queries", {}, { signal });
  const { running, running_count: count, costliest } = found.data;
  const runningRows = running.map((each) => [
    textOf(each),
    ...costOf(each, each),
    each.outcome,
    link("cancel", () => cancel(each, redraw)),
  ]);
  const groupRows = costliest
    .slice(0, GROUPS_MAX)
    .map((each) => [textOf(each.last), ...costOf(each, each.last), each.count, each.failures]);
  const heads = ["query", "tenant", "caller", "ran", "read", "memory"];
  return [
    ...problemsOf(found),
    el("p", `Running: ${countOf(count)} `, link("Refresh", redraw)),
    running.length ? wide([...heads, "state", spoken("actions")], runningRows) : "",
    note(groupRows.length ? "Costliest of the last hour:" : "No query has ended in the last hour."),
    groupRows.length ? wide([...heads, "count", "failed"], groupRows) : "",
  ];
}

function textOf({ query, route, hash }) {
  const text = query.length > TEXT_CHARS_MAX ? `${query.slice(0, TEXT_CHARS_MAX)}…` : query;
  return el("code", { title: `${route}, hash ${hash}` }, text || route);
}

function costOf({ ran_s: ranS, read_bytes: read, memory_bytes: memory }, query) {
  const names = [query.caller, query.grafana_user, query.dashboard, query.tags].filter(Boolean);
  const caller = el("span.cut", { title: names.join(" ") }, names.join(" ") || query.address);
  return [query.tenant, caller, secondsOf(ranS), sizeOf(read), sizeOf(memory)];
}

async function cancel({ id, tenant }, redraw) {
  if (!(await confirmed("Stop", `the query ${id} of ${tenant}`))) return;
  const options = { method: "POST" };
  await request("queries/cancel", { id }, options)
    .catch(() => request("loki/api/v1/queries/cancel", { id }, options))
    .then(
      () => showToast("Cancelled"),
      (error) => showToast(error.message),
    );
  redraw();
}

/** Return the content of the section on tenants. */
export async function tenantsOf({ fromMs, toMs }, signal) {
  const times = { start: nsOf(fromMs), end: nsOf(toMs) };
  const found = await ofAllOr("tenants", "tenant", times, { signal });
  const { tenants, services, counted_since: since } = found.data;
  if (!tenants.length) return note("No tenant has lines.");
  const open = async (tenant) => {
    try {
      const own = services ?? (await request("tenants", { ...times, tenant })).data.services;
      await showServices(tenant, own);
    } catch (error) {
      showToast(error.message);
    }
  };
  const rows = tenants.slice(0, TENANTS_MAX).map((each) => rowOf(each, open));
  const heads = ["tenant", "rate", "of limit", "streams", "of limit", "widest label"];
  heads.push(...SIZE_HEADS, "refused", "retention", "queries", "query time", "query read");
  const shown = rows.length < tenants.length ? `; the ${countOf(rows.length)} busiest` : "";
  return [
    ...problemsOf(found),
    el(
      "p.note",
      `${counted(tenants.length, "tenant")}${shown}. Refusals and queries are counted from ${since} on. `,
      link("Download CSV", () => save(tenants)),
    ),
    wide(heads, rows),
  ];
}

const SIZE_HEADS = ["lines", "accepted", "stored", "growth"];

const sizesOf = (row) =>
  row.accepted_lines == null
    ? SIZE_HEADS.map(() => "?")
    : [
        countOf(row.accepted_lines),
        ...[row.accepted_bytes, row.stored_bytes, row.growth_bytes].map(sizeOf),
      ];

const ratioOf = (ratio, limit) =>
  el(ratio >= WARNED_RATIO ? "b.problem" : "span", { title: `of ${limit}` }, percentOf(ratio));

const rowOf = (row, open) => [
  link(row.tenant, () => open(row.tenant)),
  `${sizeOf(row.rate_bytes)}/s`,
  ratioOf(row.rate_ratio, `${sizeOf(row.rate_limit_bytes)}/s`),
  countOf(row.streams),
  row.streams_limit ? ratioOf(row.streams_ratio, countOf(row.streams_limit)) : "",
  row.widest_label && `${row.widest_label} (${countOf(row.widest_label_values)})`,
  ...sizesOf(row),
  sizeOf(row.refused_bytes),
  row.retention_s ? spanOf(row.retention_s) : "forever",
  countOf(row.queries),
  secondsOf(row.query_s),
  sizeOf(row.query_bytes),
];

async function showServices(tenant, services) {
  const rows = services.map((each) => [each.service || "none", ...sizesOf(each)]);
  const content = rows.length ? wide(["service", ...SIZE_HEADS], rows) : note("No lines");
  const buttons = [
    ["", "Close"],
    ["logs", "Show its logs"],
  ];
  if ((await openDialog(`Services of ${tenant}`, content, buttons)) === "logs")
    go({ tenant, view: "lines" });
}

const save = (tenants) =>
  saveTable("tenants", [Object.keys(tenants[0]), ...tenants.map(Object.values)]);
