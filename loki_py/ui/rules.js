/** Turns a search into an alerting rule, and tries, saves and removes such rules. */

import { request, requestLoki } from "./api.js";
import { DROP_ERRORS, isMetric, logPart, partsOf } from "./logql.js";
import { nsOf } from "./time.js";

/** The namespace of the rules that the web UI saves; each rule has a group of its own. */
export const NAMESPACE = "searches";

/** Return the metric query that an alert compares with its threshold. */
export function measureOf(query, { op, window, isPerService }) {
  if (isMetric(query)) return query.includes("#") ? `(${query}\n)` : `(${query})`;
  // A line that a parser rejects would otherwise fail the rule.
  const mayFail = partsOf(query)?.stages.some(({ tokens }) => tokens[0].text === "|");
  const lines = `count_over_time(${logPart(query)}${mayFail ? ` ${DROP_ERRORS}` : ""} [${window}])`;
  // Without lines there is no series, and so nothing to be below a threshold.
  if (op === "<") return `(sum(${lines}) or vector(0))`;
  return isPerService ? `sum by (service_name) (${lines})` : `sum(${lines})`;
}

/** Return the rule group of an alert. Annotations are templates, so they get no typed text. */
export function groupOf(query, options) {
  const { name, op, threshold, window, webhook } = options;
  const value = isMetric(query) ? "The value is {{ $value }}" : `Lines in ${window}: {{ $value }}`;
  const rule = {
    alert: name,
    expr: `${measureOf(query, options)} ${op} ${threshold}`,
    labels: webhook ? { webhook } : {},
    annotations: { summary: `${value}, ${op === ">" ? "above" : "below"} ${threshold}` },
  };
  return { name, rules: [rule] };
}

function posting(group) {
  // JSON is YAML, except for characters that YAML forbids or reads as line breaks.
  const escapeOf = (letter) => `\\u${letter.charCodeAt(0).toString(16).padStart(4, "0")}`;
  const body = JSON.stringify(group).replace(/[\x7f-\x9f\u2028\u2029\ufffe\uffff]/g, escapeOf);
  return { method: "POST", headers: { "Content-Type": "application/yaml" }, body };
}

/** Return what the only rule of a group would have done in a range. */
export async function tryGroup(group, { fromMs, toMs }, signal) {
  const times = { start: nsOf(fromMs), end: nsOf(toMs) };
  const send = (tried) => requestLoki("test_rules", times, { ...posting(tried), signal });
  const { groups } = await send(group).catch((error) => {
    if (!/is evaluated \d+ times/.test(error.message)) throw error;
    return send({ ...group, interval: "1m" }); // the configured interval is too short to try
  });
  return groups[0].rules[0];
}

export const saveGroup = (group) => requestLoki(`rules/${NAMESPACE}`, {}, posting(group));

/** Return whether the web UI's namespace has a group of this name. */
export async function hasGroup(name) {
  const { data } = await request("prometheus/api/v1/rules", { file: NAMESPACE, rule_group: name });
  return data.groups.length > 0;
}

export function removeGroup(name) {
  // Loki's API decodes names twice.
  const part = encodeURIComponent(encodeURIComponent(name).replaceAll(".", "%2E"));
  return requestLoki(`rules/${NAMESPACE}/${part}`, {}, { method: "DELETE" });
}
