/** Recognizes the ids of traces and requests. */

/** The names of fields that hold one, the preferred first. */
const NAMES = [/trace(_?id|parent)?$/i, /(req|request|correlation|transaction)_?id$/i];

/** Matches a UUID, or 16 to 64 hexadecimal digits that are not just a number. */
export const LONG_ID =
  /\b(?:[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}|(?=\d*[a-f])[\da-f]{16,64})\b/g;

/** Ids in text: after their name; after a prefix such as `req-`; as a tag before the message. */
const IN_TEXT = [
  /(?:trace|req|request|correlation)[_.-]?id\W{1,5}([\w-]{6,64})/i,
  new RegExp(`\\b(?:trace|req|request)[-_:=] ?(${LONG_ID.source})`, "i"),
  new RegExp(`\\[(?:[\\w.-]*, ?)?(${LONG_ID.source})[\\],-]`),
];

/** Return whether text is long and hexadecimal, like a trace id, a UUID or a `traceparent`. */
export const looksLikeId = (text) => /^(req-)?(?=.*\d)([\da-f]-?){16,64}$/i.test(text);

/** Return whether a field's name says that it holds an id. */
export const isIdName = (name) =>
  NAMES.some((pattern) => pattern.test(name)) && !/stack/i.test(name);

/** Return the id of a line's request, if it has one.
 * @param {Labels} fields
 */
export function idIn(fields, line) {
  // Zeros and dashes stand for "no trace".
  const isSet = (value = "") => /^\S{1,200}$/.test(value) && !/^([0-]*|true|false)$/.test(value);
  const pairs = Object.entries(fields).filter(([name, value]) => isIdName(name) && isSet(value));
  const named = NAMES.map((pattern) => pairs.find(([name]) => pattern.test(name))?.[1]);
  return [...named, ...IN_TEXT.map((pattern) => pattern.exec(line)?.[1])].find(isSet);
}
