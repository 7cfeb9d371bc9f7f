/** The status of the whole store: its problems, a drawing of the ring, and its members. */

import { request } from "./api.js";
import { el, svg, tableOf, withCode } from "./dom.js";
import { percentOf } from "./insights.js";
import { clockOf, counted, dayOf, msOf, spanOf } from "./time.js";

const HUES = [0, 2, 4, 5, 1, 6, 7]; // without red, which marks an absent member
const AFFECTED_MAX = 30;
const RADIUS = 70;
/** The gap between two arcs, as a share of the circle. */
const GAP = 0.006;

const isReady = ({ state }) => state === "ready";
const isAway = ({ state }) => state !== "ready" && state !== "unknown";
const timeOf = (ns) => `${dayOf(msOf(ns))} ${clockOf(msOf(ns))}`;
const classOf = (member, at) => (isAway(member) ? "away" : `hue-${HUES[at % HUES.length]}`);

/** Return the content of the status section. */
export async function statusOf(_, signal) {
  const { problems, members, parts, affected } = await request("status", {}, { signal });
  const summary = problems.length
    ? el("p.verdict.problem", counted(problems.length, "problem"))
    : el("p.verdict.fine", "No problems");
  const tables = el("div.members", membersTable(members), partsList(parts));
  const cluster = el("div.cluster", ringOf(members), tables);
  return [summary, ...problems.map(problemOf), affected ? affectedOf(affected) : "", cluster];
}

function affectedOf({ is_everyone: isEveryone, tenants_count: count, tenants }) {
  if (isEveryone) return el("p.problem", "The queries of all tenants fail.");
  const rows = tenants.slice(0, AFFECTED_MAX).map((each) => [each.tenant, timeOf(each.from_ns)]);
  return el(
    "div.affected",
    tableOf(["affected tenant", "queries fail if they reach"], rows),
    count > rows.length && el("p.note", `and ${counted(count - rows.length, "more tenant")}`),
  );
}

/** Return the ingesters that get the tenant's pushes or may hold its unflushed lines. */
export async function ingestersOf(_, signal) {
  const { ingesters } = await request("loki/api/v1/ingesters", {}, { signal });
  if (!ingesters.length) return el("p.note", "No ingester of a ring gets or holds its lines.");
  const rows = ingesters.map((each) => {
    const {
      name,
      zone,
      is_absent: isAbsent,
      gets_pushes: getsPushes,
      unflushed_from_ns: ns,
    } = each;
    return [
      zone ? `${name} (${zone})` : name,
      isAbsent ? el("b.problem", "absent") : "present",
      { true: "yes", false: "no" }[getsPushes] ?? "unknown",
      ns && ns !== "unknown" ? timeOf(ns) : ns,
    ];
  });
  return tableOf(["ingester", "state", "gets pushes", "unflushed from"], rows);
}

function problemOf({ severity, message, remedy }) {
  return el(`p.trouble.${severity}`, { role: "alert" }, el("b", message), " ", ...withCode(remedy));
}

/** Draw each ingester as an arc whose length is its share of the streams. */
function ringOf(members) {
  const ingesters = members.filter(({ share }) => share != null);
  const gap = ingesters.length > 1 ? Math.min(GAP, 0.2 / ingesters.length) : 0;
  let start = 0;
  const arcs = ingesters.map((member) => {
    const { name, state, share } = member;
    const length = Math.max(share - gap, 0);
    const shape = { r: RADIUS, pathLength: 1, transform: `rotate(${start * 360 - 90})` };
    start += share;
    return svg(
      `circle.${classOf(member, members.indexOf(member))}`,
      { ...shape, "stroke-dasharray": `${length} ${1 - length}` },
      svg("title", `${name}: ${state}, ${percentOf(share)} of the streams`),
    );
  });
  const ready = `${ingesters.filter(isReady).length} of ${ingesters.length}`;
  return svg(
    "svg.ring",
    { viewBox: "-90 -90 180 180", role: "img", "aria-label": `Ring: ${ready} ingesters are ready` },
    ...arcs,
    svg("text.count", { y: 2 }, ready),
    svg("text", { y: 20 }, "ingesters ready"),
  );
}

function membersTable(members) {
  const rows = members.map((member, at) => {
    const { name, zone, state, target, version, share, disks } = member;
    const fullest = Math.max(...disks.map(({ used_ratio: ratio }) => ratio));
    const mark = share == null ? el("i.dot") : el(`i.dot.${classOf(member, at)}`);
    return [
      el("span", mark, zone ? `${name} (${zone})` : name),
      el(isAway(member) ? "b.problem" : "span", state),
      target,
      version,
      share == null ? "" : percentOf(share),
      disks.length ? percentOf(fullest) : "",
      member.unflushed_age_s == null ? "" : spanOf(Math.max(member.unflushed_age_s, 1)),
    ];
  });
  return tableOf(["member", "state", "target", "version", "share", "disk", "unflushed"], rows);
}

function partsList(parts) {
  const items = parts.flatMap(({ name, state, detail }) => [
    el("dt", name),
    el(
      "dd",
      state === "problem" && el("b.problem", "problem "),
      detail || (state === "problem" ? "" : state),
    ),
  ]);
  return el("dl.summary", items);
}
