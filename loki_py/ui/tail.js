/** The live tail: streams new lines over a WebSocket and catches up after a reconnect. */

import { CATEGORIZE_HEADERS, entriesOf, linesOf, urlOf } from "./api.js";
import { mistakeIn } from "./diagnosis.js";
import { button, el, link, warn } from "./dom.js";
import { highlightRegexOf } from "./logql.js";
import { state } from "./state.js";
import { countOf, nsOf, rangeOf } from "./time.js";

const LINES_MAX = 20_000;
const EVICTED_LINES = 5_000;
const OVERLAP_MS = 600_000;
const AHEAD_MS = 600_000;
const BACKLOG = 100;
const PAGE = 1_000;
const RETRY_MS = 1_000;
/** The close code of a tail that someone has cancelled or blocked. */
const STOPPED = 1008;
const RATE_S = 5;
const REFUSED =
  "Queries work, but the WebSocket connection for live lines is refused. A proxy in front of the store" +
  " must forward the Upgrade and Connection headers of /loki/api/v1/tail, and keep the Host header.";

/** Lines of a tail have no ids. */
const keyOf = ({ ns, line, stream }) => `${ns}\n${JSON.stringify(stream)}\n${line}`;

const unescaped = (line) =>
  line.replace(/\\u([0-9a-f]{4})/gi, (_, hex) => String.fromCharCode(Number.parseInt(hex, 16)));

/** The keys of the lines that were last cleared; the backlog of a new tail has them again. */
let cleared = new Set();
let clearedOf = "";

/** Knows all lines from `horizon` on that need not be shown again. */
class Overlap {
  /** @param {bigint} horizon @param {object[]} stored the lines from before the tail began */
  constructor(horizon, stored = []) {
    this.first = horizon;
    this.horizon = horizon;
    this.forgotten = 0n;
    this.stored = new Set(stored.map(keyOf));
    this.shown = new Map();
  }

  /** Read the newest stored lines, so that a later one is known to be new. */
  static async of(query, signal) {
    const [start, end] = [-OVERLAP_MS, AHEAD_MS].map((ms) => nsOf(Date.now() + ms));
    const range = { start, end, limit: PAGE, isNewestFirst: true, isStrict: true };
    try {
      const { entries } = await linesOf(query, range, signal);
      const horizon = entries.length < PAGE ? BigInt(start) : BigInt(entries.at(-1).ns) + 1n;
      return new Overlap(horizon, entries);
    } catch {
      return new Overlap(BigInt(nsOf(Date.now())));
    }
  }

  has(entry) {
    const key = keyOf(entry);
    return this.shown.has(key) || this.stored.has(key);
  }

  add(entries) {
    for (const entry of entries) this.shown.set(keyOf(entry), BigInt(entry.ns));
  }

  /** Move the horizon up to the recent lines, and forget the others. */
  advance() {
    const times = [...this.shown.values()].sort((a, b) => (a < b ? -1 : 1));
    const now = BigInt(nsOf(Date.now()));
    const newest = times.at(-1) > now ? now : (times.at(-1) ?? 0n);
    const bounds = [newest - BigInt(OVERLAP_MS) * 1_000_000n, (times.at(-LINES_MAX) ?? 0n) + 1n];
    for (const each of bounds) if (each > this.forgotten) this.forgotten = each;
    for (const [key, ns] of this.shown) if (ns < this.forgotten) this.shown.delete(key);
    const first = newest && newest < this.first ? times[0] : this.first; // all lines may be late
    this.horizon = first > this.forgotten ? first : this.forgotten;
  }
}

/** Tail a query into `list` until `signal` aborts; the controls are added to `bar`. */
export async function follow(list, bar, query, signal) {
  // A failed WebSocket handshake gives no reason, so probe with a normal query.
  const probe = () =>
    linesOf(
      query,
      { start: nsOf(Date.now()), end: nsOf(Date.now() + 1), limit: 1, isStrict: true },
      signal,
    );
  await probe();
  mistakeIn(query, rangeOf({ from: "now-1h", to: "now" }), signal).then(
    (text) => text && warn(text),
  );
  const overlap = await Overlap.of(query, signal);
  let [refusals, dropped] = [0, 0];
  let [isPaused, wanted, waiting, wasOpen, hasFrames] = [false, "", [], false, false];
  /** The lines that the list shows if its filter is empty. */
  let lines = [];
  const arrivals = [];
  const subject = `${state.tenant}\n${query}`;
  if (subject !== clearedOf) [cleared, clearedOf] = [new Set(), subject];
  const clear = () => {
    cleared = new Set([...cleared, ...lines.splice(0).map(keyOf)].slice(-LINES_MAX));
    list.show([]);
  };
  const rate = el("span.note", { role: "status" }, "connecting");
  const gap = el("span.note", { id: "gap", role: "status" });
  const pause = button("Pause", null, { id: "pause", "aria-pressed": "false" });
  const filter = el("input", {
    type: "search",
    placeholder: "Only lines with…",
    "aria-label": "Only lines with",
  });
  bar.append(pause, filter, link("Clear", clear), rate, gap);
  list.onEnd = () => {};
  list.show([], { highlight: highlightRegexOf(query) });

  const isAtEnd = () => list.host.scrollTop + list.host.clientHeight > list.space.offsetHeight - 30;
  const isWanted = ({ line }) => !wanted || unescaped(line).toLowerCase().includes(wanted);
  const show = (entries, follows = isAtEnd()) => {
    lines = lines.concat(entries);
    list.add(entries.filter(isWanted));
    if (lines.length > LINES_MAX) {
      const evicted = lines.splice(0, lines.length - LINES_MAX + EVICTED_LINES);
      list.dropFirst(evicted.filter(isWanted).length);
    }
    if (follows) {
      list.draw();
      list.host.scrollTop = list.space.offsetHeight;
    }
  };
  const receive = (entries, mayRepeat) => {
    const fresh = mayRepeat ? entries.filter((entry) => !overlap.has(entry)) : entries;
    if (!fresh.length) return;
    overlap.add(fresh);
    arrivals.push([Date.now(), fresh.length]);
    waiting.push(...(cleared.size ? fresh.filter((entry) => !cleared.has(keyOf(entry))) : fresh));
    if (waiting.length > LINES_MAX) {
      waiting = waiting.slice(-LINES_MAX);
      gap.textContent = `Only the last ${countOf(LINES_MAX)} lines of a pause are kept.`;
    }
    if (!isPaused) show(waiting.splice(0));
  };
  pause.addEventListener("click", () => {
    isPaused = !isPaused;
    pause.setAttribute("aria-pressed", String(isPaused));
    pause.textContent = isPaused ? "Resume" : "Pause";
    if (!isPaused) show(waiting.splice(0));
  });
  filter.addEventListener("input", () => {
    wanted = filter.value.toLowerCase();
    list.show([]);
    show(lines.splice(0), true);
  });
  const rateTimer = setInterval(() => {
    while (arrivals[0]?.[0] < Date.now() - RATE_S * 1e3) arrivals.shift();
    const count = arrivals.reduce((sum, [, number]) => sum + number, 0);
    const suffix = isPaused ? `, ${waiting.length} waiting` : "";
    if (!rate.dataset.why) rate.textContent = `${(count / RATE_S).toFixed(1)} lines/s${suffix}`;
  }, 1e3);

  /** Fetch the lines missed while disconnected; the caller buffers live lines meanwhile. */
  const catchUp = async (start) => {
    const range = { start, end: nsOf(Date.now() + AHEAD_MS), limit: PAGE, isStrict: true };
    let after = "";
    do {
      const page = await linesOf(query, { ...range, after }, signal);
      receive(page.entries, true);
      after = page.next;
    } while (after);
  };
  const open = () => {
    if (signal.aborted) return;
    if (wasOpen) overlap.advance();
    if (wasOpen && !hasFrames) overlap.stored.clear(); // their backlog has not come
    const since = wasOpen ? String(overlap.horizon) : null;
    let buffered = since ? [] : null;
    // Browsers cannot set WebSocket headers, so these are sent as URL parameters.
    const headers = { "X-Scope-OrgID": state.tenant, ...CATEGORIZE_HEADERS };
    const params = { query, limit: since ? 1 : BACKLOG, start: since, ...headers };
    const socket = new WebSocket(urlOf("loki/api/v1/tail", params).href.replace(/^http/, "ws"));
    const end = () => socket.close();
    signal.addEventListener("abort", end);
    socket.onopen = () => {
      delete rate.dataset.why;
      [refusals, wasOpen] = [0, true];
      warn("");
      if (!since) return;
      const time = new Date(Number(BigInt(since) / 1_000_000n) + 999).toLocaleString();
      gap.textContent = `Reconnected. Lines that arrived meanwhile are missing only if stamped before ${time}.`;
    };
    socket.onmessage = async ({ data }) => {
      const frame = JSON.parse(data);
      const entries = entriesOf(frame.streams, false);
      hasFrames = true;
      if (frame.dropped_entries) {
        dropped += frame.dropped_entries.length;
        gap.textContent = `At least ${dropped} lines came too fast, and are missing.`;
      }
      if (!buffered) {
        receive(entries, since);
        if (overlap.shown.size > 2 * LINES_MAX) overlap.advance();
        return;
      }
      // The first frame proves that the socket gets all later lines.
      if (buffered.push(entries) > 1) return;
      try {
        await catchUp(since);
        for (const each of buffered) receive(each, true);
        buffered = null;
      } catch (error) {
        if (!signal.aborted) warn(`Missed lines cannot be fetched: ${error.message}`);
        socket.close();
      }
    };
    socket.onclose = async ({ code, reason }) => {
      signal.removeEventListener("abort", end);
      if (code === STOPPED) {
        rate.dataset.why = rate.textContent = "stopped";
        return warn(reason);
      }
      rate.dataset.why = rate.textContent = `${reason || "interrupted"}; reconnecting`;
      // Warn only on the second refused WebSocket: the first may just mean a server restart.
      const failure = await probe().then(
        () => null,
        (error) => error,
      );
      if (signal.aborted) return;
      if (failure?.status === 401) return dispatchEvent(new CustomEvent("logged-out"));
      refusals = failure ? 0 : refusals + 1;
      if (failure) warn(`The store does not respond: ${failure.message}`);
      else if (refusals > 1) warn(reason || REFUSED);
      setTimeout(open, RETRY_MS);
    };
  };
  open();
  signal.addEventListener("abort", () => clearInterval(rateTimer));
}
