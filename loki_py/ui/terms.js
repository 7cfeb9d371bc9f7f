/** Parses search text into a tree of terms: AND, OR, NOT and parentheses. */

const TOKEN =
  /(?:-|NOT|AND|OR)(?=\()|[\w.-]+[:=]\((?=[^()]*\b(?:AND|OR|NOT) )|[()]|(?:[^\s"]*?[-:=<>])?"(?:\\.|[^"\\])*"(?=[\s)]|$)|\S+ [<>]=? \d\S*|\S+/g;
const LITERAL_TOKEN = /(?:[^\s"]*?[-:=<>])?"(?:\\.|[^"\\])*"(?=\s|$)|\S+ [<>]=? \d\S*|\S+/g;
const CONDITION = /^([A-Za-z_][\w.-]*) ?(:[<>]=?|[<>!]=|[:=<>]) ?(.+)$/s;
const QUOTED = /^"((?:\\.|[^"\\])*)"$/s;
const OPERATORS = ["AND", "OR", "NOT"];
/** The `level:` of `level:(warn OR error)`. */
const FIELD_OF_GROUP = /^[\w.-]+[:=]\($/;
const DEPTH_MAX = 20;
const QUOTES_HINT = "To search for it as text, put it in quotes.";

/** Return the tree of a search, with all negations moved to its terms. Throws `SyntaxError`.
 *
 * Without operators, text whose parentheses are no groups is literal, as pasted text often is.
 * @returns {SearchNode}
 */
export function parseSearch(text) {
  const tokens = tokensOf(text);
  try {
    return parseAny([...tokens], false, 0);
  } catch (error) {
    if (tokens.some((token) => OPERATORS.includes(token))) throw error;
    const children = (text.match(LITERAL_TOKEN) ?? []).map((token) => termOf(token, false));
    return { join: "and", children, isImplicit: true, isNegated: false };
  }
}

/** Return the terms of a tree.
 * @param {SearchNode} node
 * @returns {SearchNode[]}
 */
export const termsOf = (node) => node.children?.flatMap(termsOf) ?? [node];

function tokensOf(text) {
  const tokens = [];
  TOKEN.lastIndex = 0;
  for (let found = TOKEN.exec(text); found; found = TOKEN.exec(text)) {
    const token = /"$|^\)$/.test(found[0]) ? found[0] : beforeGroupEnd(found[0]);
    TOKEN.lastIndex = found.index + token.length;
    tokens.push(token === "-" && text[TOKEN.lastIndex] === "(" ? "NOT" : token);
  }
  return tokens;
}

/** Return a word up to the first `)` that it did not open itself, as `f(x)` of `f(x))`. */
function beforeGroupEnd(word) {
  let depth = 0;
  for (const { 0: sign, index } of word.matchAll(/[()]/g)) {
    depth += sign === "(" ? 1 : -1;
    if (depth < 0) return word.slice(0, index);
  }
  return word;
}

/** Remove and parse the tokens up to the end of a group; AND binds more tightly than OR. */
function parseAny(tokens, isNegated, depth) {
  const [and, or] = isNegated ? ["or", "and"] : ["and", "or"];
  const accepts = (token) => tokens[0] === token && tokens.shift();
  const alternatives = [];
  do {
    const required = [];
    do {
      const adjacent = [];
      do adjacent.push(parseOne(tokens, isNegated, depth));
      while (![undefined, ")", "AND", "OR"].includes(tokens[0]));
      required.push({ join: and, children: adjacent, isImplicit: true, isNegated });
    } while (accepts("AND"));
    alternatives.push({ join: and, children: required });
  } while (accepts("OR"));
  if (!depth && tokens.length) throw new SyntaxError(`A ) has no (. ${QUOTES_HINT}`);
  return { join: or, children: alternatives };
}

function parseOne(tokens, isNegated, depth) {
  if (depth > DEPTH_MAX) throw new SyntaxError(`More than ${DEPTH_MAX} levels of ( and NOT.`);
  const token = tokens.shift();
  if (token === "NOT") return parseOne(tokens, !isNegated, depth + 1);
  if ([undefined, ")", "AND", "OR"].includes(token)) {
    const place = token ? `before ${token}` : "at the end";
    throw new SyntaxError(
      `A term is missing ${place}. Put AND, OR and NOT in quotes to find them.`,
    );
  }
  if (FIELD_OF_GROUP.test(token)) {
    tokens.unshift("(");
    const group = parseOne(tokens, isNegated !== (token[0] === "-"), depth);
    for (const term of termsOf(group))
      Object.assign(term, termOf(token.replace(/^-|\($/g, "") + term.text, term.isNegated));
    return group;
  }
  if (token !== "(") return termOf(token, isNegated);
  const group = parseAny(tokens, isNegated, depth + 1);
  if (tokens.shift() !== ")") throw new SyntaxError(`A ( is not closed. ${QUOTES_HINT}`);
  return group;
}

const unquoted = (text) => QUOTED.exec(text)?.[1].replace(/\\(["\\])/g, "$1") ?? text;

/** @returns {SearchNode} */
function termOf(typed, isInNegation) {
  const hasMinus = /^-[^-\d]/.test(typed);
  const [text, isNegated] = [hasMinus ? typed.slice(1) : typed, hasMinus !== isInNegation];
  const [, name, sign, value] = CONDITION.exec(text) ?? [];
  if (!name) return { text: unquoted(text), isNegated, isQuoted: QUOTED.test(text) };
  return {
    text,
    name,
    op: sign === "!=" ? "=" : sign.replace(/^:(?=.)/, ""),
    value: unquoted(value),
    isNegated: isNegated !== (sign === "!="),
  };
}
