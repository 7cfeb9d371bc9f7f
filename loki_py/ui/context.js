/** The context view: a line among the others of its stream. */

import { linesOf, placeOf } from "./api.js";
import { warn } from "./dom.js";
import { selectorOf } from "./logql.js";
import { list } from "./reading.js";
import { nsOf } from "./time.js";

const AROUND_MS = 864e5;
const AROUND_LINES = 30;

/** Show a line with the lines before and after it in its stream, oldest first.
 * @param {Labels} absent empty values for the labels that only other streams have
 */
export async function readContext({ stream, line }, signal, limit = AROUND_LINES, absent = {}) {
  const { ns, at } = placeOf(line);
  const aroundNs = BigInt(nsOf(AROUND_MS));
  const range = { start: `${BigInt(ns) - aroundNs}`, end: `${BigInt(ns) + aroundNs}` };
  const later = await linesOf(stream, { ...range, start: ns, at, limit: limit + 1 }, signal);
  const own = later.entries.find(({ id }) => id === at) ?? later.entries[0];
  const before = {
    ...range,
    limit,
    isNewestFirst: true,
    ...(own ? { after: own.id } : { end: ns }),
  };
  const earlier = await linesOf(stream, before, signal);
  const entries = [...earlier.entries.reverse(), ...later.entries];
  // A selector also matches the streams that have further labels.
  if (own && entries.some((each) => selectorOf(each.stream) !== selectorOf(own.stream))) {
    const names = entries.flatMap((each) => Object.keys(each.stream));
    const all = { ...absent, ...Object.fromEntries(names.map((name) => [name, ""])) };
    return readContext({ stream: selectorOf({ ...all, ...own.stream }), line }, signal, limit, all);
  }
  const isGone = at && own?.id !== at;
  if (isGone) warn("This line no longer exists. These are the lines around its time.");
  list.onEnd = () => {};
  list.show(entries, { highlight: null });
  if (!isGone) list.choose(entries.indexOf(own), { isOpen: false });
  list.centre(earlier.entries.length);
  if (own)
    document.querySelector("#tabs .title").textContent = `Context in ${selectorOf(own.stream)}`;
  return () => readContext({ stream, line }, signal, limit * 4, absent);
}
