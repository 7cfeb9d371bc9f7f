/** Finds the condition that empties a result, and suggests what may have been meant. */

import { linesOf } from "./api.js";
import { labelNames, labelValues } from "./complete.js";
import { conditionsOf, literalOf } from "./conditions.js";
import { correctField, correctValue, removeCondition } from "./corrections.js";
import { el, link } from "./dom.js";
import { VALUES_MAX } from "./fields.js";
import { estimateOf, insightsOf, topValuesOf } from "./insights.js";
import { ALL, escaped, logPart, partsOf, quote, replaced, unquote } from "./logql.js";
import { nearestOf } from "./nearest.js";
import { go } from "./state.js";
import { counted, nsOf, numberOf } from "./time.js";
import { amountsOf } from "./units.js";

/** Each condition costs a query, so those of longer queries are not tried. */
const CONDITIONS_MAX = 30;
const EXPLAINED_FIELDS_MAX = 4;
const CANDIDATES_MAX = 1_000;
const SUGGESTIONS_MAX = 5;

/** Return a notice if a query finds nothing because it cannot see a field; otherwise "".
 *
 * This is for views in which nothing, or a 0, would read like an all-clear. */
export async function mistakeIn(query, range, signal, { hasLinks = false } = {}) {
  const found = partsOf(query) && (await diagnose(query, range, signal).catch(() => null));
  if (!found?.isMistake || signal?.aborted) return "";
  if (hasLinks) return el("div.reason", found.parts);
  return `No sampled line has the field that ${found.condition.text} tests. Check its name.`;
}

/** Say which condition removes the last lines; `isEmpty` if the query is known to have none.
 * @param {TimeRange} range
 * @returns {Promise<Diagnosis>}
 */
export async function diagnose(query, range, signal, { isEmpty = false } = {}) {
  const hasLines = (lines) => hasLinesIn(lines, range, signal);
  const { condition, before } = await findCondition(query, hasLines, isEmpty);
  if (!condition) return { before };
  const limits = { limit: VALUES_MAX, field_limit: CANDIDATES_MAX };
  const sample = await insightsOf("fields", before, range, signal, limits);
  const fields = new Map(sample.fields.map((field) => [field.name, field]));
  for (const name of await labelNames(partsOf(before).selector))
    if (!fields.has(name)) fields.set(name, { name, source: "label", parsers: [] });
  const context = { query, condition, before, sample, fields, range, signal };
  const tests = [...new Map(condition.tests.map((test) => [test.name, test])).values()];
  const advice = await Promise.all(
    tests.slice(0, EXPLAINED_FIELDS_MAX).map((test) => adviceOn(test, context)),
  );
  const remove = () => removeCondition(query, condition);
  const summary = el(
    "p",
    "The condition ",
    el("code.condition", condition.text),
    ` removes the ${counted(sample.lines, "remaining line")}. `,
    tests[0]?.op !== "" && link("Remove it", remove),
  );
  const isMistake = tests.some((test) => !isReachable(fields.get(test.name), condition));
  const parts = [summary, ...advice.flat(), await alternativeTo(context, hasLines)].filter(Boolean);
  return { condition, before, sample, parts, isMistake };
}

async function hasLinesIn(query, { fromMs, toMs }, signal) {
  const page = { start: nsOf(fromMs), end: nsOf(toMs), limit: 1, isNewestFirst: true };
  return (await linesOf(query, page, signal)).entries.length > 0;
}

/** Offer a line filter that ignores the letter case, if that finds lines. */
async function alternativeTo({ query, condition, before }, hasLines) {
  const { tokens = [] } =
    partsOf(query).stages.find(({ start }) => start === condition.start) ?? {};
  if (tokens.length !== 2 || tokens[0].text !== "|=") return null;
  const stage = `|~ ${quote(`(?i)${escaped(unquote(tokens[1].text))}`)}`;
  const use = link("Ignore the case", () => go({ query: replaced(query, condition, stage) }));
  return (
    (await hasLines(`${before} ${stage}`)) &&
    el("p", "Some lines have this text in another case. ", use)
  );
}

/** Return the first condition that no line passes, and the log query `before` it, if that has lines.
 *
 * Conditions are added one by one: a query stops at its first line, so only the last reads all. */
async function findCondition(query, hasLines, isEmpty) {
  const { start, selector, linesEnd } = partsOf(query);
  const conditions = conditionsOf(query);
  if (conditions.length > CONDITIONS_MAX) return {};
  if (!(await hasLines(selector))) {
    let before = ALL;
    if (!(await hasLines(before))) return {};
    for (const condition of conditions.filter(({ isMatcher }) => isMatcher)) {
      const next = `${before.slice(0, -1)}, ${query.slice(condition.start, condition.end)}}`;
      if (!(await hasLines(next))) return { condition, before };
      before = next;
    }
    return {};
  }
  for (const condition of conditions.filter(({ isMatcher }) => !isMatcher)) {
    if (condition.start >= linesEnd && condition.tests[0]?.op !== "") break;
    const before = logPart(query.slice(start, condition.start));
    const next =
      condition.start < linesEnd
        ? query.slice(start, condition.end)
        : `${before} | ${condition.tests[0].name}!=""`; // what `unwrap` needs
    const isKnownEmpty = condition.end === linesEnd && isEmpty;
    if (isKnownEmpty || !(await hasLines(next))) return { condition, before };
  }
  return isEmpty ? {} : { before: logPart(query) };
}

/** Return whether a field exists, and the condition can see it where it stands. */
const isReachable = (field, { isMatcher }) =>
  Boolean(field) && (isMatcher ? field.source === "label" : !field.parsers.length);

/** @param {FieldTest} test */
async function adviceOn(test, context) {
  const { query, condition, sample, fields } = context;
  const [field, name] = [fields.get(test.name), el("code", test.name)];
  const use = (text, other) => link(text, () => correctField(query, condition, test, other));
  const others = [...fields.keys()].filter((each) => each !== test.name);
  const hasValue = (each) => fields.get(each).values?.some(({ value }) => value === test.value);
  const nearest = nearestOf(test.name, others);
  const similar = listOf(
    "Similar fields:",
    [...new Set([...nearest.filter(hasValue), ...nearest])].map((each) =>
      use(each, fields.get(each)),
    ),
  );
  if (!field) {
    const lines = sample.sampled ? `the ${counted(sample.sampleLines, "sampled line")}` : "them";
    return [el("p", `None of ${lines} has the field `, name, "."), similar];
  }
  if (isReachable(field, condition)) {
    const lacking = sample.lines - field.lines;
    const counts = `${estimateOf(lacking, sample.sampled)} of the ${counted(sample.lines, "line")}`;
    const coverage = lacking > 0 && el("p", "The field ", name, ` is missing from ${counts}.`);
    return [coverage, await valuesOf(field, test, context), similar];
  }
  const [why, remedy] = condition.isMatcher
    ? [" is not a stream label. ", "Filter by the field"]
    : [" is not parsed before the condition, or is dropped. ", "Add a parser"];
  return [el("p", "The field ", name, why, use(remedy, field))];
}

/** Describe the values that a field does have: their range, or the nearest ones. */
async function valuesOf(field, test, { query, condition, before, sample, range, signal }) {
  const name = el("code", field.name);
  if (/[<>]/.test(test.op) && field.percentiles) {
    const [min, max] = [field.percentiles.min, field.percentiles.max].map(
      field.type === "number" ? numberOf : amountsOf(field),
    );
    const hasUnit = Number.isNaN(Number(test.value));
    const differs = hasUnit === (field.type === "number");
    const advice = differs ? ` Write the value ${hasUnit ? "without" : "with"} a unit.` : "";
    return el("p", name, ` is ${min} to ${max}${sample.sampled ? " in the sample" : ""}.${advice}`);
  }
  const { values, sampled } = await topValuesOf(before, field.name, range, signal, CANDIDATES_MAX);
  const counts = new Map(values.map(({ value, lines }) => [value, estimateOf(lines, sampled)]));
  const rare = condition.isMatcher ? await labelValues(field.name, before) : [];
  const known = [...new Set([...counts.keys(), ...rare.slice(0, CANDIDATES_MAX)])];
  const nearest = nearestOf((test.op[1] === "~" && literalOf(test.value)) || test.value, known);
  const use = (value) =>
    link([value, counts.has(value) && el("span.note", ` (${counts.get(value)}×)`)], () =>
      correctValue(query, condition, test, value),
    );
  const title = [nearest.length ? "Similar values of " : "Values of ", name, ":"];
  return listOf(title, (nearest.length ? nearest : known).slice(0, SUGGESTIONS_MAX).map(use));
}

const listOf = (title, links) =>
  links.length > 0 && el("p.suggestions", el("span", title), links.slice(0, SUGGESTIONS_MAX));
