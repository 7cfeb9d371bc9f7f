/** Parses time ranges from the URL, and formats times, durations and sizes. */

import { state } from "./state.js";

const UNITS_MS = { s: 1e3, m: 6e4, h: 36e5, d: 864e5, w: 6048e5 };
const STEPS_S = [
  ...[1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10800],
  ...[21600, 43200, 86400, 172800, 604800],
];
const BARS_MAX = 150;
/** The longest range to request; the server's default limit is only one hour longer. */
const LONGEST_MS = 30 * UNITS_MS.d;

/** The lengths of the range picker's preset ranges, which all end now. */
export const RANGES = ["5m", "15m", "1h", "3h", "6h", "12h", "24h", "2d", "7d", "30d"];

/** Parse `now-1h`, `today`, `yesterday`, a Unix time in s, ms or ns, or a date; return epoch milliseconds. */
export function parseTime(text, nowMs = Date.now()) {
  const ago = /^now(?:-(\d+)([smhdw]))?$/.exec(text);
  if (ago) return nowMs - (ago[1] ? Number(ago[1]) * UNITS_MS[ago[2]] : 0);
  const days = ["today", "yesterday"].indexOf(text);
  if (days >= 0)
    return Date.parse(
      `${dayOf(nowMs - days * UNITS_MS.d)}T00:00${state.zone === "utc" ? "Z" : ""}`,
    );
  if (/^\d+$/.test(text)) {
    return Math.floor(Number(text) * 10 ** (text.length <= 10 ? 3 : text.length <= 13 ? 0 : -6));
  }
  return Date.parse(text);
}

/** Return the displayed range and its histogram step, in milliseconds.
 *
 * A relative range is aligned to whole steps, so that no bar is partial and the counts match the
 * listed lines. */
export function rangeOf({ from, to }, nowMs = Date.now()) {
  let [fromMs, toMs] = [parseTime(from, nowMs), parseTime(to, nowMs)];
  if (Number.isNaN(fromMs + toMs))
    throw new Error(
      `"${Number.isNaN(fromMs) ? from : to}" is no time, such as now-2h, yesterday or 2026-01-31T10:00.`,
    );
  if (fromMs >= toMs) throw new Error(`From, ${from}, must be before To, ${to}.`);
  const isWide = (s) => (toMs - fromMs) / s <= 1e3 * BARS_MAX;
  const nice = 1e3 * (STEPS_S.find(isWide) ?? STEPS_S.at(-1));
  if (/now/.test(from + to)) {
    const longestMs = toMs - fromMs <= LONGEST_MS ? LONGEST_MS : Infinity;
    toMs = Math.ceil(toMs / nice) * nice;
    fromMs = Math.max(Math.floor(fromMs / nice) * nice, toMs - longestMs);
  }
  const fits = fromMs % nice === 0 && toMs % nice === 0;
  return { fromMs, toMs, stepMs: fits ? nice : Math.ceil((toMs - fromMs) / 100) };
}

/** Return the range extended backwards by the baseline period of the "What changed?" view. */
export function withBaseline({ fromMs, toMs }) {
  const spanMs = Math.max(toMs - fromMs, Math.min(5 * (toMs - fromMs), LONGEST_MS));
  return rangeOf({ from: `now-${Math.ceil(spanMs / 1e3)}s`, to: "now" }, toMs);
}

/** Convert milliseconds to the API's nanosecond string. */
export const nsOf = (ms) => `${Math.round(ms)}000000`;
export const msOf = (ns) => Number(ns.slice(0, -6));

/** Return the UTC offset of the chosen time zone at a timestamp. */
const offsetMs = (ms) => (state.zone === "utc" ? 0 : -new Date(ms).getTimezoneOffset() * 6e4);
const wallClockOf = (ms) => new Date(ms + offsetMs(ms)).toJSON() ?? "";

/** Return the date in the chosen time zone, as `2026-01-31`. */
export const dayOf = (ms) => wallClockOf(ms).slice(0, 10);

/** Return the time of day in the chosen time zone, to the second. */
export const clockOf = (ms) => wallClockOf(ms).slice(11, 19);

/** Return the name of the chosen time zone. */
export function zoneName() {
  if (state.zone === "utc") return "UTC";
  const format = new Intl.DateTimeFormat("en", { timeZoneName: "shortOffset" });
  const offset = format.formatToParts().find(({ type }) => type === "timeZoneName").value;
  return `Local time (${offset.replace("GMT", "UTC")})`;
}

/** Format a line's timestamp, with the date if `hasDay` is set. */
export function stampOf(ms, hasDay) {
  const clock = `${clockOf(ms)}.${String(ms % 1000).padStart(3, "0")}`;
  return hasDay ? `${dayOf(ms).slice(5)} ${clock}` : clock;
}

/** Return axis ticks at round times, with their labels.
 * @returns {[ms: number, label: string][]}
 */
export function ticksOf(fromMs, toMs, maxTicks = 8) {
  const stepMs =
    1e3 * (STEPS_S.find((s) => (toMs - fromMs) / 1e3 / s <= maxTicks) ?? STEPS_S.at(-1));
  const zoneMs = -offsetMs(fromMs);
  /** @type {[number, string][]} */
  const ticks = [];
  for (let ms = Math.ceil((fromMs - zoneMs) / stepMs) * stepMs + zoneMs; ms <= toMs; ms += stepMs) {
    const clock = stepMs < 6e4 ? clockOf(ms) : clockOf(ms).slice(0, 5);
    ticks.push([ms, stepMs >= UNITS_MS.d || clock === "00:00" ? dayOf(ms).slice(5) : clock]);
  }
  return ticks;
}

/** Return the display name of a range. */
export function rangeName({ from, to }) {
  const ago = /^now-(\d+)([smhdw])$/.exec(from);
  if (ago && to === "now") {
    const unit = { s: "second", m: "minute", h: "hour", d: "day", w: "week" }[ago[2]];
    return `Last ${ago[1]} ${unit}${ago[1] === "1" ? "" : "s"}`;
  }
  const [fromMs, toMs] = [parseTime(from), parseTime(to)];
  const end = dayOf(fromMs) === dayOf(toMs) ? "" : `${dayOf(toMs).slice(5)} `;
  const isThisYear = dayOf(fromMs).slice(0, 4) === dayOf(Date.now()).slice(0, 4);
  return `${dayOf(fromMs).slice(isThisYear ? 5 : 0)} ${clockOf(fromMs)} – ${end}${clockOf(toMs)}`;
}

const scaled = (value, base, units) => {
  const power = Math.min(
    units.length - 1,
    value < base ? 0 : Math.floor(Math.log(value * 1.0001) / Math.log(base)),
  );
  const number = value / base ** power;
  const digits = power && number < 9.95 ? 1 : 0;
  return number.toFixed(digits).replace(/\.0$/, "") + units[power];
};

/** Return a size, as `12 MB`. */
export const sizeOf = (bytes) => scaled(bytes, 1e3, [" B", " kB", " MB", " GB", " TB"]);

/** Return a number in compact form, as `1.2k`. */
export const shortOf = (number) => scaled(number, 1e3, ["", "k", "M", "G", "T"]);

/** Return a number with thousands separators, as `1,284`. */
export const countOf = (number) => number.toLocaleString("en");

/** Return a count with its noun, as `1 line` or `2 lines`. */
export const counted = (count, noun) => `${countOf(count)} ${noun}${count === 1 ? "" : "s"}`;

/** Return a measured number with four significant digits, or with all before its point. */
export const numberOf = (number) =>
  number.toLocaleString(
    "en",
    Math.abs(number) < 1e3 ? { maximumSignificantDigits: 4 } : { maximumFractionDigits: 0 },
  );

/** Return a duration given in seconds, as `38 ms`. */
export const spanOf = (s) =>
  s < 1 ? `${Math.round(s * 1e3)} ms` : s < 90 ? `${+s.toFixed(1)} s` : `${Math.round(s / 60)} min`;

/** Return a duration in LogQL syntax. */
export const durationOf = (ms) => (ms % 1e3 ? `${ms}ms` : `${ms / 1e3}s`);
