/** The dialog that makes an alert of the current search, and shows when it would have fired. */

import { isAborted, pointsOf, requestLoki } from "./api.js";
import { largestOf, nameOf, peakOf } from "./chart.js";
import { mistakeIn } from "./diagnosis.js";
import { el, showToast, svg } from "./dom.js";
import { isMetric } from "./logql.js";
import { confirmed, openDialog } from "./popup.js";
import { groupOf, hasGroup, measureOf, saveGroup, tryGroup } from "./rules.js";
import { state } from "./state.js";
import { clockOf, counted, dayOf, numberOf, rangeName, rangeOf } from "./time.js";

const WINDOWS = ["1m", "5m", "15m", "1h", "6h", "24h"];
/** A trial has at most 11,000 evaluations, which is a week with one a minute. */
const TRIAL_MS_MAX = 7 * 864e5;
const TYPING_MS = 300;
const FIRINGS_MAX = 5;
/** The shortest window. With longer steps, the chart would leave out lines. */
const STEP_MS_MAX = 6e4;
const NAME_CHARS_MAX = 100;

/** Return a select element for [value, text] pairs. */
const selectOf = (label, pairs, chosen = "") =>
  el(
    "select",
    { "aria-label": label },
    pairs.map(([value, text]) => el("option", { value, selected: value === chosen }, text)),
  );

/** Open the dialog for a log query or a metric query. */
export async function openAlert(query) {
  const receivers = await requestLoki("alert_receivers").catch((error) =>
    showToast(error.status === 404 ? "This address has no ruler" : error.message),
  );
  if (!receivers) return;
  const inputs = inputsOf(receivers.webhooks);
  const [trial, rule] = [el("div.trial", { role: "status" }), el("pre.code")];
  const problem = el("p.problem", { role: "alert" });
  const mistake = el("p.refused", { role: "status" });
  mistakeIn(query, rangeOf(state)).then((text) => mistake.append(text));
  const content = el(
    "div.alert",
    rowsOf(query, inputs, receivers),
    mistake,
    trial,
    el("details", el("summary", "The rule"), rule),
    problem,
  );
  let [controller, timer] = [new AbortController(), 0];
  const stop = () => {
    controller.abort();
    clearTimeout(timer);
  };
  const update = (event) => {
    if (!isMetric(query)) fitToComparison(inputs, event?.target);
    const options = optionsOf(inputs);
    rule.textContent = groupOf(query, options).rules[0].expr;
    if ([inputs.name, inputs.webhook].includes(event?.target)) return;
    stop();
    controller = new AbortController();
    trial.replaceChildren(el("p.note", "Trying the rule…"));
    timer = setTimeout(drawTrial, TYPING_MS, trial, query, options, controller.signal);
  };
  content.addEventListener("input", update);
  update();
  const save = () =>
    saveAlert(groupOf(query, optionsOf(inputs))).catch((error) => {
      const hint = { 403: "; rules need the scope admin", 405: "; ruler.enable_api is off" };
      problem.textContent = `Not saved: ${error.message}${hint[error.status] ?? ""}`;
    });
  await openDialog(
    "Alert on this search",
    content,
    [
      ["", "Cancel"],
      ["save", "Save alert"],
    ],
    save,
  );
  stop();
}

function inputsOf(webhooks) {
  const value = [...(state.search || state.query || "All lines")].slice(0, NAME_CHARS_MAX).join("");
  const spans = ["now-24h", "now-7d"].map((from) => [from, rangeName({ from, to: "now" })]);
  return {
    name: el("input", { value, required: true, pattern: ".*\\S.*", "aria-label": "Name" }),
    op: selectOf("Comparison", [
      [">", "more than"],
      ["<", "less than"],
    ]),
    threshold: el("input", {
      type: "number",
      step: "any",
      value: 0,
      required: true,
      "aria-label": "Threshold",
    }),
    window: selectOf(
      "Window",
      WINDOWS.map((each) => [each, each]),
      "5m",
    ),
    perService: el("input", { type: "checkbox" }),
    webhook: selectOf("Notify", [["", "all webhooks"], ...webhooks.map((each) => [each, each])]),
    span: selectOf("Try it on", [["", rangeName(state)], ...spans]),
  };
}

/** A count is never less than 0, and a silent service has no series that could be too low. */
function fitToComparison({ op, threshold, perService }, changed) {
  perService.parentElement.hidden = op.value === "<";
  threshold.min = op.value === "<" ? 1 : 0;
  if (changed === op && threshold.validity.rangeUnderflow) threshold.value = threshold.min;
}

const optionsOf = (inputs) => ({
  name: inputs.name.value.trim(),
  op: inputs.op.value,
  threshold: Number(inputs.threshold.value),
  window: inputs.window.value,
  isPerService: inputs.perService.checked,
  webhook: inputs.webhook.value,
  span: inputs.span.value ? { from: inputs.span.value, to: "now" } : state,
});

function rowsOf(query, inputs, { webhooks, failing, alertmanager }) {
  const row = (title, ...parts) => el("p.row-form", el("span.note", title), ...parts);
  const counting = ["lines in", inputs.window, el("label", inputs.perService, " per service")];
  const targets = [
    webhooks.length > 1 ? inputs.webhook : webhooks[0],
    alertmanager && `${webhooks.length ? " and " : ""}Alertmanager`,
    failing.length > 0 && el("span.problem", `Failing now: ${failing.join(", ")}`),
  ].filter(Boolean);
  const nobody = el("span.problem", "Nobody yet: the configuration has no ruler.webhooks.");
  return [
    row("Name", inputs.name),
    row("Fires at", inputs.op, inputs.threshold, !isMetric(query) && counting),
    row("Notify", targets.length ? targets : nobody),
    row("Try it on", inputs.span),
  ];
}

async function saveAlert(group) {
  if ((await hasGroup(group.name)) && !(await confirmed("Replace", `the alert ${group.name}`)))
    return false;
  await saveGroup(group);
  showToast("The alert is saved. Administration lists it under Rules.");
  return true;
}

async function drawTrial(host, query, options, signal) {
  try {
    const range = rangeOf(options.span);
    range.fromMs = Math.max(range.fromMs, range.toMs - TRIAL_MS_MAX);
    range.stepMs = Math.min(range.stepMs, STEP_MS_MAX);
    const [tried, { series }] = await Promise.all([
      tryGroup(groupOf(query, { ...options, name: "trial", webhook: "" }), range, signal),
      pointsOf(measureOf(query, options), { ...range, isStrict: true }, signal),
    ]);
    const verdict = tried.fired ? `have fired ${counted(tried.fired, "time")}` : "not have fired";
    host.replaceChildren(
      chartOf(largestOf(series), tried.alerts, options.threshold, range),
      tried.failed ? el("p.problem", tried.lastError) : el("p", el("b", `It would ${verdict}.`)),
      tried.fired > FIRINGS_MAX ? el("p.note", `The last ${FIRINGS_MAX}:`) : "",
      el("ul", tried.alerts.slice(-FIRINGS_MAX).map(firingOf)),
    );
  } catch (error) {
    if (!isAborted(error)) host.replaceChildren(el("p.problem", error.message));
  }
}

const when = (ms) => `${dayOf(ms).slice(5)} ${clockOf(ms)}`;

function firingOf({ firedAt, resolvedAt, labels: { alertname: _, ...labels } }) {
  const end = resolvedAt ? when(Date.parse(resolvedAt)) : "the end";
  const series = Object.keys(labels).length > 0 && el("span.note", ` ${nameOf(labels)}`);
  return el("li", `${when(Date.parse(firedAt))} to ${end}`, series);
}

/** Return the values, the threshold, and a band for each time that the alert fired. */
function chartOf(series, alerts, threshold, { fromMs, toMs, stepMs }) {
  const lowestOf = ({ points }) => -peakOf({ points: points.map(([ms, value]) => [ms, -value]) });
  const finite = series.flatMap((each) => [lowestOf(each), peakOf(each)]).filter(Number.isFinite);
  const [low, high] = [Math.min(0, threshold, ...finite), Math.max(0, threshold, ...finite)];
  const x = (ms) => (100 * (ms - fromMs)) / (toMs - fromMs);
  const y = (value) => 96 - (92 * (value - low)) / (high - low || 1);
  const bands = alerts.map(({ firedAt, resolvedAt }) => {
    const [left, right] = [x(Date.parse(firedAt)), x(resolvedAt ? Date.parse(resolvedAt) : toMs)];
    return svg("rect.fired", { x: left, width: Math.max(0.3, right - left), height: 100 });
  });
  const lines = series.map(({ points }) => {
    const moves = points
      .filter(([, value]) => Number.isFinite(value))
      .map(([ms, value], at, all) => {
        const isJoined = at > 0 && ms - all[at - 1][0] < 1.5 * stepMs;
        return `${isJoined ? "L" : "M"}${x(ms)} ${y(value)}h.01`;
      });
    return svg("path.line.hue-0", { d: moves.join("") });
  });
  const limit = svg("path.threshold", { d: `M0 ${y(threshold)}H100` });
  const frame = { viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": "true" };
  const peak = finite.length ? `highest: ${numberOf(Math.max(...finite))}` : "no values";
  const captions = [when(fromMs), peak, when(toMs)].map((text) => el("span", text));
  return el("figure", svg("svg", frame, bands, limit, lines), el("figcaption.note", captions));
}
