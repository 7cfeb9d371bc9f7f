/** The UI state, which is stored in the URL. */

export const DEFAULTS = {
  tenant: "",
  query: "",
  /** The search text as typed, if `query` was translated from it. */
  search: "",
  from: "now-1h",
  to: "now",
  view: "lines",
  order: "newest",
  wrap: "",
  raw: "",
  /** The name of the sort column, prefixed with `-` for descending order. */
  sort: "",
  zone: "",
  refresh: "",
  columns: "",
  by: "",
  /** The type of the field named in `by` if the graph shows percentiles; otherwise empty. */
  stat: "",
  /** The field by which percentiles are grouped. */
  per: "",
  shape: "lines",
  /** The id of the line whose details are open. */
  open: "",
  /** The id and the stream of the line whose context is shown. */
  line: "",
  stream: "",
  /** The id that the trace view shows; with `line`, in all streams around that time. */
  trace: "",
};

/** Views about one line, from which Back returns to the same place in the list. */
export const VIEWS_OF_A_LINE = ["context", "trace"];

/** The current state; `go` replaces it. */
export let state = read();

const listeners = [];

function read() {
  const params = new URLSearchParams(location.search);
  const values = { ...DEFAULTS };
  for (const name of Object.keys(values)) values[name] = params.get(name) ?? values[name];
  return values;
}

/** Return the URL of the current state with these changes applied. */
export function pageUrlOf(changes) {
  const params = new URLSearchParams();
  for (const [name, value] of Object.entries({ ...state, ...changes })) {
    if (value !== DEFAULTS[name]) params.set(name, value);
  }
  const query = params.toString();
  return location.pathname + (query ? `?${query}` : "");
}

/** Update the state and the URL; unless `replace` is set, this adds a browser history entry.
 * @param {Partial<typeof DEFAULTS>} updates
 */
export function go(updates, { replace = false, isQuiet = false } = {}) {
  const isOtherResult =
    ["query", "from", "to", "tenant"].some((name) => name in updates) && !isQuiet;
  const isOtherSubject = ("query" in updates || "tenant" in updates) && !isQuiet;
  const leavesLine = isOtherSubject && VIEWS_OF_A_LINE.includes(state.view);
  const changes = {
    ...(isOtherResult && { open: "" }),
    ...("query" in updates && { search: "" }),
    ...(leavesLine && { view: "lines", trace: "", line: "", stream: "" }),
    ...updates,
  };
  const address = pageUrlOf(changes);
  const isSame = address === location.pathname + location.search;
  history[replace || isSame ? "replaceState" : "pushState"](null, "", address);
  if (isQuiet) state = { ...state, ...changes };
  else setState({ ...state, ...changes });
}

/** Call `listener(before)` after each change. */
export const onChange = (listener) => listeners.push(listener);

function setState(next) {
  const before = state;
  state = next;
  for (const listener of listeners) listener(before);
}

addEventListener("popstate", () => setState(read()));

/** Per-tenant JSON values in localStorage. */
export const storage = {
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
      // The rest of the UI works without localStorage.
    }
  },
};

const keyOf = (name) => `loki_py/${state.tenant}/${name}`;

const HISTORY_MAX = 30;

/** Add a query to the history. */
export function addToHistory(query) {
  if (query)
    storage.set(
      "history",
      [query, ...recentQueries().filter((each) => each !== query)].slice(0, HISTORY_MAX),
    );
}

/** Return the query history, newest first. */
export const recentQueries = () => storage.get("history", []);

/** Record who uses this browser; "" after a logout. Another user's history is removed. */
export function noteUser(name) {
  try {
    if ((localStorage.getItem("loki_py/user") ?? name) !== name) {
      for (const key of Object.keys(localStorage)) {
        if (/^loki_py\/.*\/history$/s.test(key)) localStorage.removeItem(key);
      }
    }
    localStorage.setItem("loki_py/user", name);
  } catch {
    // Without localStorage, there is no history.
  }
}
