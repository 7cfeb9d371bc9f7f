/** What can stand at a place of a query: labels, values, fields, stages, functions. */

import { askLoki } from "./api.js";
import { insightsOf } from "./insights.js";
import { partsOf, wordsOf } from "./logql.js";
import { queriesBefore, state } from "./state.js";
import { nsOf, rangeOf } from "./time.js";

const STAGES = {
  json: "fields of JSON lines",
  logfmt: "fields written as name=value",
  pattern: 'parts of lines, as "<ip> - <_>"',
  regexp: 'named groups, as "(?P<name>…)"',
  unpack: "lines packed by Promtail",
  line_format: "another text for each line",
  label_format: "other names or values",
  drop: "without these labels",
  keep: "with only these labels",
  decolorize: "without colours of terminals",
  unwrap: "a field as a number",
};
const FUNCTIONS = {
  count_over_time: "lines in each span",
  rate: "lines per second",
  bytes_rate: "bytes per second",
  bytes_over_time: "bytes in each span",
  sum_over_time: "sum of an unwrapped field",
  avg_over_time: "mean of an unwrapped field",
  max_over_time: "largest value of a field",
  min_over_time: "smallest value of a field",
  quantile_over_time: "0.95, …: percentile of a field",
  absent_over_time: "1 where there are no lines",
  sum: "added up, by labels",
  avg: "mean, by labels",
  min: "smallest, by labels",
  max: "largest, by labels",
  count: "number of series",
  topk: "the largest series",
  bottomk: "the smallest series",
};

const timesOf = () => {
  const { fromMs, toMs } = rangeOf(state);
  return { start: nsOf(fromMs), end: nsOf(toMs) };
};

/** Return the names of labels. */
export const labelNames = async (query = "") =>
  (await askLoki("labels", { query, ...timesOf() })) ?? [];

/** Return the values of a label, in streams that the query's other matchers select. */
export async function labelValues(name, query = "") {
  const others = partsOf(query)?.matchers.filter((each) => each.name !== name) ?? [];
  const selector = others.map(({ start, end }) => query.slice(start, end)).join(", ");
  const asked = { query: selector && `{${selector}}`, ...timesOf() };
  return (await askLoki(`label/${name}/values`, asked)) ?? [];
}

/** Return the fields of a query's lines: {label, cardinality, parsers}. */
const fieldsOf = async (query, signal) =>
  (await askLoki("detected_fields", { query, line_limit: 1000, ...timesOf() }, { signal }))
    .fields ?? [];

/** Return the labels and fields that a search term can name.
 *
 * If the store refuses to say, such terms are searched as text.
 * @returns {Promise<Field[]>}
 */
export async function searchableFields(selector) {
  const sample = async () =>
    insightsOf("fields", selector, rangeOf(state), undefined, { limit: 1, field_limit: 1000 });
  const [{ fields }, labels] = await Promise.all([
    sample().catch(() => ({ fields: [] })),
    labelNames(selector).catch(() => []),
  ]);
  return [...fields, ...Array.from(labels, (name) => ({ name, source: "label" }))];
}

/** Return what can stand at `at`: {start, end, text, insert, note}. */
export async function completionsAt(query, at) {
  if (!query.trim())
    return queriesBefore().map((text) => ({ start: 0, end: query.length, text, note: "before" }));
  const words = wordsOf(query.slice(0, at)).filter(({ kind }) => kind !== "comment");
  const last = words.at(-1);
  const isTyping = last && ["name", "string"].includes(last.kind);
  const typed = isTyping ? last.text : "";
  const before = words.filter(({ kind }) => kind !== "space");
  if (isTyping) before.pop();
  const signs = before.map(({ text }) => text);
  const place = { start: at - typed.length, end: at };
  const found = await optionsAfter(signs, last?.kind === "string", query);
  const wanted = typed.replace(/^["`]/, "").toLowerCase();
  return found
    .filter(({ text }) => text.toLowerCase().includes(wanted) && text !== typed)
    .sort(
      (a, b) =>
        Number(b.text.toLowerCase().startsWith(wanted)) -
        Number(a.text.toLowerCase().startsWith(wanted)),
    )
    .map((option) => ({ ...place, ...option }));
}

async function optionsAfter(signs, isString, query) {
  const sign = signs.at(-1);
  const isInSelector = signs.lastIndexOf("{") > signs.lastIndexOf("}");
  if (isInSelector && /^[=!]/.test(sign)) {
    const others = signs.slice(signs.lastIndexOf("{"), -2).join("").replace(/,?$/, "}");
    const values = await labelValues(signs.at(-2), others);
    return values.map((text) => ({ text, insert: JSON.stringify(text) }));
  }
  if (isString) return [];
  if (isInSelector && ["{", ","].includes(sign)) {
    return (await labelNames()).map((text) => ({ text, insert: `${text}=`, note: "label" }));
  }
  const { selector = "" } = partsOf(query) ?? {};
  if (["(", ","].includes(sign) && /\b(by|without) \([^)]*$/.test(signs.join(" "))) {
    const fields = selector ? await fieldsOf(selector) : [];
    return [...(await labelNames(selector)), ...fields.map(({ label }) => label)].map((text) => ({
      text,
    }));
  }
  if (sign === "|") {
    const stages = Object.entries(STAGES).map(([text, note]) => ({ text, note }));
    const fields = selector ? await fieldsOf(selector) : [];
    return [
      ...stages,
      ...fields.map(({ label, type }) => ({ text: label, note: `field, ${type}` })),
    ];
  }
  if (signs.length && !/[({]/.test(signs.join(""))) return [];
  if (signs.length && !["(", "+", "-", "*", "/"].includes(sign)) return [];
  return Object.entries(FUNCTIONS).map(([text, note]) => ({ text, insert: `${text}(`, note }));
}
