/** Ranks names and values by how much they resemble what was typed. */

const CHARS_MAX = 100;
const SIMILARITY_MIN = 0.45;
/** Words that loggers use for the same thing. */
const SYNONYMS = [
  "status code",
  "duration latency took elapsed",
  "path url uri route endpoint",
  "msg message",
  "err error exception",
  "level lvl severity",
  "service app job",
  "host hostname node",
  "size bytes length",
].map((words) => words.split(" "));

/** Return the lower-case words of a name such as `http.tookMs`. */
export const wordsOf = (text) =>
  text
    .replace(/(\p{Ll})(\p{Lu})/gu, "$1 $2")
    .toLowerCase()
    .match(/[\p{L}\d]+/gu) ?? [];

/** Return the texts that resemble the wanted one, the most similar first. */
export const nearestOf = (wanted, texts) =>
  texts
    .map((text) => ({ text, score: scoreOf(wanted.slice(0, CHARS_MAX), text.slice(0, CHARS_MAX)) }))
    .filter(({ score }) => score >= SIMILARITY_MIN)
    .sort((a, b) => b.score - a.score)
    .map(({ text }) => text);

/** Each wanted word counts with its best match, so `status` is near `http_resp_status`. */
function scoreOf(wanted, text) {
  const [ours, theirs] = [wanted, text].map(wordsOf);
  const whole = similarityOf(ours.join(""), theirs.join(""));
  const best = ours.map((word) => Math.max(0, ...theirs.map((each) => similarityOf(word, each))));
  return Math.max(whole, (0.9 * best.reduce((sum, one) => sum + one, 0)) / (best.length || 1));
}

function similarityOf(a, b) {
  if (a === b) return 1;
  if (a.length > 2 && b.includes(a)) return 0.8;
  if (SYNONYMS.some((words) => words.includes(a) && words.includes(b))) return 0.7;
  const share = 1 - distanceOf(a, b) / Math.max(a.length, b.length);
  return share >= 0.6 ? share : 0;
}

/** Return the Levenshtein distance. */
function distanceOf(a, b) {
  let row = [...Array(b.length + 1).keys()];
  for (let i = 0; i < a.length; i++) {
    const next = [i + 1];
    for (let j = 0; j < b.length; j++)
      next.push(Math.min(row[j] + Number(a[i] !== b[j]), row[j + 1] + 1, next[j] + 1));
    row = next;
  }
  return row[b.length];
}
