/** Orders table cells: numbers, durations and sizes by amount, other text alphabetically. */

const SCALES = {
  ...{ "": 1, "%": 1, ns: 1e-9, us: 1e-6, µs: 1e-6, ms: 1e-3, s: 1, m: 60, h: 3600 },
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

function amountOf(text) {
  const [, number, unit] = /^[~<]?(-?\d[\d,]*(?:\.\d+)?) ?([a-zA-Zµ%]*)(?:\/s)?$/.exec(text) ?? [];
  return Number(number?.replaceAll(",", "")) * SCALES[unit];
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
