/** Orders table cells: numbers, durations and sizes by amount, other text alphabetically. */

const SCALES = {
  ...{ "": 1, "%": 1, ns: 1e-9, us: 1e-6, µs: 1e-6, ms: 1e-3, s: 1, m: 60, min: 60 },
  ...{ h: 3600, d: 86400, w: 604800 },
  ...{
    B: 1,
    kB: 1e3,
    KB: 1e3,
    MB: 1e6,
    GB: 1e9,
    TB: 1e12,
    KiB: 2 ** 10,
    MiB: 2 ** 20,
    GiB: 2 ** 30,
  },
};
const collator = new Intl.Collator("en", { numeric: true });

const PART = /(\d[\d,]*(?:\.\d+)?(?:e[+-]?\d+)?) ?([a-zA-Zµ%]*)/gy;

/** Return the amount of a text such as `~1,284`, `3 MB/s` or `1m30s`; NaN if it is none. */
function amountOf(text) {
  const [, sign, digits] = /^[~<]?(-?)(.*?)(?:\/s)?$/s.exec(text);
  const parts = [...digits.matchAll(PART)];
  if (!digits || parts.map(([whole]) => whole).join("") !== digits) return Number.NaN;
  const amounts = parts.map(
    ([, number, unit]) => Number(number.replaceAll(",", "")) * SCALES[unit],
  );
  return (sign ? -1 : 1) * amounts.reduce((a, b) => a + b);
}

/** Return the items sorted by their text; items with empty text come last in both directions.
 * @template T
 * @param {T[]} items
 * @param {(item: T) => string} textOf
 * @param {boolean} isDescending
 */
export function sortedBy(items, textOf, isDescending) {
  const keyed = items.map((item) => {
    const text = textOf(item);
    const amount = amountOf(text);
    return { item, text, amount, rank: !text ? 2 : Number.isNaN(amount) ? 1 : 0 };
  });
  const sign = isDescending ? -1 : 1;
  keyed.sort(
    (a, b) => a.rank - b.rank || sign * (a.amount - b.amount || collator.compare(a.text, b.text)),
  );
  return keyed.map(({ item }) => item);
}
