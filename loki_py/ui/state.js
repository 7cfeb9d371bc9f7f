/** What the page shows, kept in its address. */

const DEFAULTS = {
  tenant: "",
  query: "",
  /** What was typed, if `query` is its translation. */
  search: "",
  from: "now-1h",
  to: "now",
  view: "lines",
  order: "newest",
  wrap: "",
  raw: "",
  /** A column, with `-` before it for descending order. */
  sort: "",
  zone: "",
  refresh: "",
  columns: "",
  by: "",
  /** The type of the field `by`, if the graph shows its percentiles. */
  stat: "",
  shape: "lines",
  /** The opened line. */
  open: "",
  /** The time and the stream of the line whose context is shown. */
  line: "",
  stream: "",
};

/** The state now; `go` replaces it. */
export let state = read();

const listeners = [];

function read() {
  const given = new URLSearchParams(location.search);
  const values = { ...DEFAULTS };
  for (const name of Object.keys(values)) values[name] = given.get(name) ?? values[name];
  return values;
}

/** Return the address of the page with these changes. */
export function addressOf(changes) {
  const given = new URLSearchParams();
  for (const [name, value] of Object.entries({ ...state, ...changes })) {
    if (value !== DEFAULTS[name]) given.set(name, value);
  }
  const query = given.toString();
  return location.pathname + (query ? `?${query}` : "");
}

/** Change the state and the address; the browser's way back leads here.
 * @param {Partial<typeof DEFAULTS>} given
 */
export function go(given, { replace = false, isQuiet = false } = {}) {
  const isOtherResult = ["query", "from", "to", "tenant"].some((name) => name in given) && !isQuiet;
  const changes = {
    ...(isOtherResult && { open: "" }),
    ...("query" in given && { search: "" }),
    ...given,
  };
  const address = addressOf(changes);
  const isSame = address === location.pathname + location.search;
  history[replace || isSame ? "replaceState" : "pushState"](null, "", address);
  if (isQuiet) state = { ...state, ...changes };
  else become({ ...state, ...changes });
}

/** Call `listener(before)` after each change. */
export const onChange = (listener) => listeners.push(listener);

function become(next) {
  const before = state;
  state = next;
  for (const listener of listeners) listener(before);
}

addEventListener("popstate", () => become(read()));

/** A value that this browser keeps, for each tenant. */
export const kept = {
  get(name, missing) {
    try {
      return JSON.parse(localStorage.getItem(keyOf(name))) ?? missing;
    } catch {
      return missing;
    }
  },
  set(name, value) {
    try {
      localStorage.setItem(keyOf(name), JSON.stringify(value));
    } catch {
      // A browser that keeps nothing shows everything else.
    }
  },
};

const keyOf = (name) => `loki_py/${state.tenant}/${name}`;

const HISTORY_MAX = 30;

/** Remember a query that was run. */
export function remember(query) {
  if (query)
    kept.set(
      "history",
      [query, ...queriesBefore().filter((each) => each !== query)].slice(0, HISTORY_MAX),
    );
}

/** Return the queries that were run before, the newest first. */
export const queriesBefore = () => kept.get("history", []);
