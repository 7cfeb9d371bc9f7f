/** Which fields are measurements, and how their amounts are printed. */

import { wordsOf } from "./nearest.js";
import { numberOf, sizeOf } from "./time.js";

/** A number with more distinct values than this is taken for a measurement. */
const CODES_MAX = 20;
const CODE = /^(status|code|[pug]?id|port|version|level)$/;
const MEASURE = /^(duration|latency|took|elapsed|size|length)$/;
/** Units, by a word of a field's name. */
const UNITS = Object.entries({
  ns: /^(ns|nanos(econds)?)$/,
  µs: /^(us|usecs?|micros(econds)?)$/,
  ms: /^(ms|msecs?|millis(econds)?)$/,
  s: /^(s|secs?|seconds)$/,
  B: /^bytes$/,
  kB: /^kb$/,
  MB: /^mb$/,
  "%": /^(pct|percent)$/,
});

function unitOf(name) {
  const words = wordsOf(name);
  if (words.includes("per")) return "";
  const word = words.includes("bytes") ? "bytes" : words.at(-1);
  return UNITS.find(([, spelling]) => spelling.test(word))?.[0] ?? "";
}

/** Return whether percentiles describe a field better than counts of its values.
 * @param {SampledField} field
 */
export function isMeasurement({ name, type, percentiles, distinct }) {
  const word = wordsOf(name).at(-1);
  if (!percentiles || CODE.test(word)) return false;
  return type !== "number" || Boolean(unitOf(name)) || MEASURE.test(word) || distinct > CODES_MAX;
}

/** Return the state that graphs a field. */
export const graphOf = (field, isPercentiles = isMeasurement(field)) => ({
  view: "graph",
  by: `${field.name}|${field.source}`,
  stat: isPercentiles ? field.type : "",
});

/** Return the function that prints a field's amounts, with the unit of its values or its name.
 * @returns {(amount: number) => string}
 */
export function amountsOf({ name, type }) {
  if (type === "duration") return durationText;
  const unit = type === "bytes" ? "B" : unitOf(name);
  const perSecond = { ns: 1e9, µs: 1e6 }[unit];
  if (perSecond) return (amount) => durationText(amount / perSecond);
  return unit === "B" ? sizeOf : (amount) => `${numberOf(amount)} ${unit}`.trim();
}

const durationText = (s) => (s < 1 ? `${numberOf(s * 1e3)} ms` : `${numberOf(s)} s`);
