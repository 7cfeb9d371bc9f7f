/** Puts the message of a text line first, by folding the header that a logger wrote before it.
 *
 * The time and the level are left out, because they have columns. The header's other parts follow
 * the message. What may be a part of the message stays where it is.
 */

import { isIdName, LONG_ID } from "./ids.js";

const HEADER_CHARS_MAX = 400;
const PARTS_MAX = 16;

const CLOCK = /\d\d?[:.]\d\d?[:.]\d\d?(?:[.,:]\d{1,9})?(?: ?[AP]M)?/.source;
const ZONE = /(?: ?(?:Z|UTC|GMT|[+-]\d\d:?\d\d))?/.source;
const DATES = [
  /\d{2,4}[-/.]\d\d[-/.]\d{2,4}[-T_ ]/,
  /(?:\d\d[-/.]\d\d|\d{6}|\d{8})[-T ]/,
  /(?:[A-Z][a-z]{2},? )?(?:[A-Z][a-z]{2} +\d\d?,?(?: \d{4})?|\d\d?[-/ ][A-Z][a-z]{2}[-/ ]\d{4})[ :]/,
];
const DATE = DATES.map((each) => each.source).join("|");
const TIME = `(?:${DATE})${CLOCK}${ZONE}(?: (?:19|20)\\d\\d(?=\\]))?|\\d\\d:\\d\\d:\\d\\d(?:[.,]\\d+)?`;

// biome-ignore lint/suspicious/noControlCharactersInRegex: colours are escape sequences
const COLOURS = /\x1b\[[\d;]*m/g;
const GAP = `(?:[\\s|]|${COLOURS.source})`;
/** Return the pattern of a part: its text, perhaps in brackets, and the separators after it. */
const part = (text, end = "(?=\\[)") =>
  new RegExp(
    `(?:${COLOURS.source})*(?:\\[ *(${text}) *\\]|(${text}))[:,]?(?:${GAP}+(?:(?:-+|:)${GAP}+)*|${end})`,
    "y",
  );
/** A colon may be the only separator, as in `ERROR:shop.api:failed`. */
const AT_COLON = "(?=\\[)|(?<=:)(?=[A-Za-z])";

const TIME_PART = part(`${TIME}|\\d{6} \\d{6}`);
const TIME_GROUP_PART = part(`(?<=\\[)(?:${TIME}):? [^\\]]{1,60}`);
const KLOG_PART = part(`[DIWE]\\d{4} ${CLOCK} +\\d+`);
const WORD_PART = part("[A-Za-z]{1,8}", AT_COLON);
const FIELD_PART = part("[^\\s\\]]+\\]?|(?<=\\[)[^\\]]{1,100}");
const GROUP_PART = part("(?<=\\[ *)(?:[^[\\]]|\\[[^[\\]]*\\]){1,200}|\\d+(?= ---)|\\d+#\\d+");
const LOGGER_PART = part(
  [
    /\S+\.\S+(?= +: )/,
    /[A-Za-z][\w$/-]*(?:\.[A-Za-z_][\w$]*)+(?:(?::[\w<>]+)?[#:@]\d+\]?|\[\d+\])?/,
  ]
    .map((each) => each.source)
    .join("|"),
  AT_COLON,
);
const ID_PART = part(`[\\w.-]+(?:: ?|=)(?:${LONG_ID.source})`);

/** Names that begin a message, although they look like a logger's: exceptions and files. */
const SUBJECT =
  /(Exception|Error|Timeout|Exist|Found)(\$\w+)?$|\b(exceptions?|errors?)\.|^[\w/-]+\.[a-z]+$/;

/** The levels that the column spells out; it shows `fatal` as `error`, for example. */
const SHOWN_LEVELS = Object.entries({
  debug: /^(D|debug|dbg|dbug)$/i,
  info: /^(I|info|inf|notice)$/i,
  warn: /^(W|warn|wrn|warning)$/i,
  error: /^(E|err|error|fail)$/i,
});
const OTHER_LEVEL = /^(trace|fatal|severe|crit|critical)$/i;
const levelIn = (word) => SHOWN_LEVELS.find(([, pattern]) => pattern.test(word))?.[0];

/** Split a line into its `message` and the `rest` of its header.
 * @param {string} level that of the entry, as in its column
 * @param {RegExp | null} highlight a part with one of its matches stays in its place
 */
export function folded(line, level, highlight = null) {
  const parts = headerOf(line.slice(0, HEADER_CHARS_MAX), level);
  const end = parts.at(-1)?.end ?? 0;
  if (!end || !line.slice(end).trim()) return { message: line, rest: "" };
  const hits = highlight ? [...line.slice(0, 2 * HEADER_CHARS_MAX).matchAll(highlight)] : [];
  let [kept, rest] = ["", ""];
  for (const { start, end, role } of parts) {
    const text = line.slice(start, end);
    const isHit = hits.some((hit) => hit.index < end && hit.index + hit[0].length > start);
    if (isHit || role === "kept") kept += text;
    else kept += text.match(COLOURS)?.join("") ?? "";
    if (!isHit && role === "moved")
      rest += `${text.replace(COLOURS, "").replace(/[\s|:-]+$/, "")} `;
  }
  return { message: kept + line.slice(end), rest: rest.trim() };
}

/** Return the parts of the header; each has the `role` "folded", "moved" or "kept". */
function headerOf(text, level) {
  const parts = untilLevel(text, level);
  const hasLevel = parts.some((each) => each.isLevel);
  while (parts.length < PARTS_MAX) {
    const at = parts.at(-1)?.end ?? 0;
    const time = parts.length <= 2 && partAt(TIME_PART, text, at);
    const found = time || idAt(text, at) || (hasLevel && sourceAt(text, at, parts.at(-1).isLevel));
    if (!found || (time && parts.some((each) => each.isTime))) break;
    parts.push({ ...found, role: time ? "folded" : "moved", isTime: Boolean(time) });
  }
  return parts;
}

/** Return the parts up to the level, if that is at the start or soon after a time; else up to the
 * time. */
function untilLevel(text, level) {
  const klog = partAt(KLOG_PART, text, 0);
  if (klog)
    return [{ ...klog, role: level === "other" ? "kept" : "folded", isTime: true, isLevel: true }];
  const parts = [];
  while (parts.length < PARTS_MAX / 2 + 2) {
    const at = parts.at(-1)?.end ?? 0;
    const word = partAt(WORD_PART, text, at);
    if (word && isLevel(word, parts)) {
      const isShown = levelIn(word.value) === level;
      return [...parts, { ...word, role: isShown ? "folded" : "kept", isLevel: true }];
    }
    const group = partAt(TIME_GROUP_PART, text, at);
    const time = partAt(TIME_PART, text, at);
    if (group && !time) {
      const isShown = levelIn(group.value.split(" ").at(-1)) === level;
      parts.push({ ...group, role: isShown ? "folded" : "moved", isTime: true });
      continue;
    }
    const found = time ?? partAt(FIELD_PART, text, at);
    // A word in small letters begins a sentence, and a colon a message, as after `sshd[7]:`.
    const isField = found && (found.isSetOff || !/^[A-Za-z][a-z]*$/.test(found.value));
    if (!isField || found.value[0] === "/" || (!time && /:\s*$/.test(text.slice(at, found.end))))
      break;
    parts.push({ ...found, role: time ? "folded" : "moved", isTime: Boolean(time) });
  }
  return parts.slice(0, parts.findIndex((each) => each.isTime) + 1);
}

function isLevel({ value, isSetOff }, before) {
  if (!levelIn(value) && !OTHER_LEVEL.test(value)) return false;
  const followsTime = before.some((each) => each.isTime);
  if (value.length === 1) return followsTime && /[A-Z]/.test(value) && !before.at(-1).isTime;
  const isCapitals = value === value.toUpperCase();
  // At the start, `Error:` is the name of an exception.
  return followsTime
    ? isSetOff || isCapitals
    : !before.length && (isCapitals || (!/[A-Z]/.test(value) && isSetOff));
}

/** Return a trace's or a span's id with its name. */
function idAt(text, at) {
  const found = partAt(ID_PART, text, at);
  const name = found?.value.split(/[:=]/)[0] ?? "";
  return (isIdName(name) || /span_?id$/i.test(name)) && found;
}

/** Return a logger's name, or a group in brackets such as a thread. A message may begin with the
 * like of either, so what follows must confirm it. */
function sourceAt(text, at, followsLevel = false) {
  const logger = partAt(LOGGER_PART, text, at);
  if (logger) {
    const isFollowed = logger.isSetOff || text[logger.end] === "[" || /\d\]?$/.test(logger.value);
    const isSubject = SUBJECT.test(logger.value) && text[at + logger.value.length] === ":";
    return isFollowed && !isSubject && logger;
  }
  const group = partAt(GROUP_PART, text, at);
  if (!group) return null;
  const isContext = /^-$|^(req-)?[\da-f-]{16}/.test(group.value);
  const isSeparated = /[-:|] +$/.test(text.slice(at, group.end));
  const isSpaced = text[group.end - 1] === " ";
  return (
    (isContext || isSeparated || (isSpaced && (followsLevel || sourceAt(text, group.end)))) && group
  );
}

/** Match a part; it `isSetOff` if brackets, a separator or padding end it, not just a space. */
function partAt(pattern, text, start) {
  pattern.lastIndex = start;
  const found = pattern.exec(text);
  if (!found) return null;
  const value = found[1] ?? found[2];
  return { start, end: pattern.lastIndex, value, isSetOff: found[0] !== `${value} ` };
}
