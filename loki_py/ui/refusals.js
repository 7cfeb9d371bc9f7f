/** Refused pushes: their list in the admin view, and a hint below an empty result. */

import { request, requestLoki } from "./api.js";
import { el, link, showToast, withCode } from "./dom.js";
import { confirmed } from "./popup.js";
import { go } from "./state.js";
import { clockOf, counted, dayOf } from "./time.js";

const SHOWN_MAX = 30;
const HINTED_MAX = 3;

const amountOf = ({ lines, pushes }) =>
  lines
    ? counted(lines, "line")
    : `${pushes.toLocaleString("en")} ${pushes > 1 ? "pushes" : "push"}`;

function timeOf(text) {
  const ms = Date.parse(text);
  return `${dayOf(ms)} ${clockOf(ms)}`;
}

/** Return the content of the admin view's section: all tenants, or else the user's own. */
export async function refusalsOf(_, signal, redraw) {
  const { data, warnings = [] } = await request("refusals", {}, { signal }).catch(() =>
    request("loki/api/v1/refusals", {}, { signal }),
  );
  const hidden = data.length - SHOWN_MAX;
  return [
    ...warnings.map((text) => el("p.problem", text)),
    ...data.slice(0, SHOWN_MAX).map((each) => itemOf(each, redraw)),
    hidden > 0 ? el("p.note", `${hidden} older ones are not shown.`) : "",
    data.length ? "" : el("p.note", "No running member has refused a push in the last day."),
  ];
}

function itemOf(refusal, redraw) {
  const { tenant, reason, last, senders, detail, setting, limit, remedy } = refusal;
  const examples = senders.map(({ stream, address, token }) =>
    el("li", el("code", stream), ` from ${address}`, token && ` with the token ${token}`),
  );
  const value =
    limit == null ? "" : `: ${typeof limit === "string" ? limit : JSON.stringify(limit)}`;
  return el(
    "div.refusal",
    el(
      "p",
      el("b", reason),
      ` ${amountOf(refusal)}`,
      tenant && ` of ${tenant}`,
      `, last at ${timeOf(last)}`,
    ),
    detail && el("p", detail),
    el("ul", examples),
    el(
      "p.note",
      ...withCode(remedy),
      setting && el("span", " Setting: ", el("code", setting + value)),
      " ",
      reason === "stream_limit" && link("Release idle streams…", () => release(tenant, redraw)),
    ),
  );
}

async function release(tenant, redraw) {
  if (!(await confirmed("Release", `the streams of ${tenant} that were idle for a minute`))) return;
  const options = { method: "POST", headers: { "X-Scope-OrgID": tenant } };
  await requestLoki("release_streams", {}, options).then(
    ({ released }) => showToast(`Released ${counted(released, "stream")}`),
    (error) => showToast(error.message),
  );
  redraw();
}

/** Return a paragraph about the pushes that were refused since `fromMs`; "" if none were. */
export async function refusalsHint(fromMs, signal) {
  const { data } = await request("loki/api/v1/refusals", {}, { signal });
  const recent = data.filter(({ last }) => Date.parse(last) + 1e3 >= fromMs);
  recent.sort((a, b) => (b.lines || b.pushes) - (a.lines || a.pushes));
  const texts = recent.slice(0, HINTED_MAX).map((each) => `${amountOf(each)} (${each.reason})`);
  if (recent.length > HINTED_MAX) texts.push(`and ${recent.length - HINTED_MAX} more`);
  const more = link("See why, and from whom", () => go({ view: "running" }));
  return recent.length ? el("p.refused", `The store has refused ${texts.join(", ")}. `, more) : "";
}
