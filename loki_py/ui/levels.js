/** Log levels: one definition for colours, counts and filters. */

/** How the values of `detected_level` begin; a level from a label is stored as it was sent.
 * `model/levels.py` has the same list of errors. */
const PREFIXES = {
  error: "err|crit|fatal|alert|emerg|panic|severe",
  warn: "warn",
  info: "info|notice",
  debug: "debug|trace",
};

/** Levels that a search can name, although the UI shows them as a broader one. */
const NARROWER = { critical: "crit|alert", fatal: "fatal|emerg|panic", trace: "trace" };
const SEARCHABLE = Object.entries({ ...NARROWER, ...PREFIXES });
const PATTERNS = Object.values(PREFIXES).map((prefixes) => new RegExp(`^(${prefixes})`, "i"));

/** The levels that the UI colours, the most severe first. */
export const LEVEL_NAMES = [...Object.keys(PREFIXES), "other"];

/** Map a level string to one of `LEVEL_NAMES`. */
export const levelOf = (text) =>
  LEVEL_NAMES.at(PATTERNS.findIndex((pattern) => pattern.test(text ?? "")));

const filterOf = (prefixes, isNegated) =>
  `detected_level${isNegated ? "!~" : "=~"}"(?i)(${prefixes}).*"`;

/** Return the label filter for all spellings of a level; "" if the text names no level. */
export function levelFilter(text, isNegated = false) {
  if (text === "other") return filterOf(Object.values(PREFIXES).join("|"), !isNegated);
  const wanted = text.toLowerCase().replace(/^warning$/, "warn");
  const found = SEARCHABLE.find(([name]) => name === wanted);
  return found ? filterOf(found[1], isNegated) : "";
}

/** Return LogQL for display, with a short name for each filter of `levelFilter`. */
export const withLevelNames = (logql) =>
  [...SEARCHABLE.map(([name]) => name), "other"].reduce(
    (text, name) =>
      text
        .replaceAll(levelFilter(name), `level:${name}`)
        .replaceAll(levelFilter(name, true), `-level:${name}`),
    logql,
  );
