/** The live tail: streams new lines over a WebSocket and reconnects without a gap. */

import { CATEGORIZE_HEADERS, entriesOf, keyOf, linesAfter, linesOf, urlOf } from "./api.js";
import { mistakeIn } from "./diagnosis.js";
import { button, el, link, warn } from "./dom.js";
import { highlightRegexOf } from "./logql.js";
import { state } from "./state.js";
import { nsOf, rangeOf } from "./time.js";

const LINES_MAX = 20_000;
const EVICTED_LINES = 5_000;
const OVERLAP_NS = 30_000_000_000n;
const PAGE = 1_000;
const RETRY_MS = 1_000;
const RATE_S = 5;
const REFUSED =
  "Queries work, but the WebSocket connection for live lines is refused. A proxy in front of the store" +
  " must forward the Upgrade and Connection headers of /loki/api/v1/tail, and keep the Host header.";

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
  let refusals = 0;
  let [isPaused, wanted, waiting, known, last] = [false, "", [], null, null];
  const arrivals = [];
  const rate = el("span.note", { role: "status" }, "connecting");
  const pause = button("Pause", null, { id: "pause", "aria-pressed": "false" });
  const filter = el("input", {
    type: "search",
    placeholder: "Only lines with…",
    "aria-label": "Only lines with",
  });
  bar.append(
    pause,
    filter,
    link("Clear", () => list.show([])),
    rate,
  );
  list.onEnd = () => {};
  list.show([], { highlight: highlightRegexOf(query) });

  const isAtEnd = () => list.host.scrollTop + list.host.clientHeight > list.space.offsetHeight - 30;
  const show = (entries) => {
    const matching = entries.filter(({ line }) => line.toLowerCase().includes(wanted));
    const follows = isAtEnd();
    list.add(matching);
    if (list.entries.length > LINES_MAX) list.dropFirst(EVICTED_LINES);
    if (follows) {
      list.draw();
      list.host.scrollTop = list.space.offsetHeight;
    }
  };
  const receive = (entries) => {
    const fresh = known ? entries.filter((entry) => !known.has(keyOf(entry))) : entries;
    if (!fresh.length) return;
    for (const entry of known ? fresh : []) known.add(keyOf(entry));
    last = [last ?? "", ...fresh.map(({ ns }) => ns)].sort().at(-1);
    arrivals.push([Date.now(), fresh.length]);
    waiting.push(...fresh);
    if (waiting.length > LINES_MAX) waiting = waiting.slice(-LINES_MAX);
    if (!isPaused) show(waiting.splice(0));
  };
  pause.addEventListener("click", () => {
    isPaused = !isPaused;
    pause.setAttribute("aria-pressed", String(isPaused));
    pause.textContent = isPaused ? "Resume" : "Pause";
    if (!isPaused) show(waiting.splice(0));
  });
  filter.addEventListener("input", () => (wanted = filter.value.toLowerCase()));
  const rateTimer = setInterval(() => {
    while (arrivals[0]?.[0] < Date.now() - RATE_S * 1e3) arrivals.shift();
    const count = arrivals.reduce((sum, [, number]) => sum + number, 0);
    const suffix = isPaused ? `, ${waiting.length} waiting` : "";
    if (!rate.dataset.why) rate.textContent = `${(count / RATE_S).toFixed(1)} lines/s${suffix}`;
  }, 1e3);

  /** Fetch the lines missed while disconnected; the caller buffers live lines meanwhile. */
  const catchUp = async (start) => {
    const range = { start, end: nsOf(Date.now() + 6e4), limit: PAGE, isStrict: true };
    let page = await linesOf(query, range, signal);
    while (page.entries.length) {
      receive(page.entries);
      if (page.isLast || page.entries.length < PAGE / 2) break;
      page = await linesAfter(page.entries, query, range, signal);
    }
  };
  const open = () => {
    if (signal.aborted) return;
    const since = last && String(BigInt(last) - OVERLAP_NS);
    known =
      since && new Set([...list.entries, ...waiting].filter(({ ns }) => ns >= since).map(keyOf));
    let buffered = since ? [] : null;
    // Browsers cannot set WebSocket headers, so these are sent as URL parameters.
    const headers = { "X-Scope-OrgID": state.tenant, ...CATEGORIZE_HEADERS };
    const params = { query, limit: since ? 1 : 100, start: since, ...headers };
    const socket = new WebSocket(urlOf("loki/api/v1/tail", params).href.replace(/^http/, "ws"));
    const end = () => socket.close();
    signal.addEventListener("abort", end);
    socket.onopen = async () => {
      delete rate.dataset.why;
      refusals = 0;
      warn("");
      if (!since) return;
      try {
        await catchUp(since);
        receive(buffered);
        buffered = null;
      } catch {
        socket.close();
      }
    };
    socket.onmessage = ({ data }) => {
      const entries = entriesOf(JSON.parse(data).streams, false);
      if (buffered) buffered.push(...entries);
      else receive(entries);
    };
    socket.onclose = async ({ reason }) => {
      signal.removeEventListener("abort", end);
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
