/** The choice of a tenant. An empty `state.tenant` stands for the session's default tenant. */

import { request } from "./api.js";
import { byId, el, link } from "./dom.js";
import { choose, openDialog } from "./popup.js";
import { go, state } from "./state.js";

/** Longer than the server waits for an ingester that hangs. */
const LISTING_MS_MAX = 5_000;
const LINKS_MAX = 20;

export const currentTenant = (session) => state.tenant || session.default_tenant;
const readsAll = (session) => !session.needs_token || session.tenants.includes("*");
const switchTo = (session, name) => go({ tenant: name === session.default_tenant ? "" : name });

/** Make sure that requests have a tenant, and show it. `sent` is the one of the session's request. */
export async function settleTenant(session, sent) {
  const adopt = (tenant) => go({ tenant }, { replace: true, isQuiet: true });
  // A proxy may set the tenant, whichever one the page has sent.
  if (session.tenant && session.tenant !== sent) adopt(session.tenant);
  while (!currentTenant(session))
    adopt((await tenantsOf(session))[0] ?? (await askForTenant(session)));
  byId("tenant").replaceChildren("tenant ", el("b", currentTenant(session)), " ▾");
  byId("tenant").onclick = () => chooseTenant(session);
}

/** Fill the host with links to the tenants other than the current one. */
export async function drawOtherTenants(host, session) {
  const others = (await tenantsOf(session)).filter((name) => name !== currentTenant(session));
  const links = others
    .slice(0, LINKS_MAX)
    .flatMap((name, at) => [at ? ", " : "", link(name, () => switchTo(session, name))]);
  const more = others.length > LINKS_MAX ? ` and ${others.length - LINKS_MAX} more` : "";
  const hint = el("p", "Other tenants: ", links, more);
  // Replacing equal links would take the focus from them.
  if (others.length && hint.textContent !== host.textContent) host.replaceChildren(hint);
}

/** Return the user's tenants. For a user of all tenants, those with stored data are added. */
async function tenantsOf(session) {
  const named = session.tenants.filter((each) => each !== "*");
  if (!readsAll(session)) return named;
  const options = { signal: AbortSignal.timeout(LISTING_MS_MAX), headers: { "X-Scope-OrgID": "" } };
  const { data = [] } = await request("session/tenants", {}, options).catch(() => ({}));
  return [...new Set([...named, ...data])];
}

async function askForTenant(session) {
  const name = el("input", { required: true, "aria-label": "Tenant" });
  const why = session.needs_token
    ? "No tenant that you may read in full has lines yet."
    : "This store does not list its tenants, because it has no tokens to tell who may see them.";
  const advice = ["Enter the name that your agents send as ", el("code", "X-Scope-OrgID"), "."];
  await openDialog("Which tenant?", el("div", el("p", why), el("p", advice), name), [
    ["enter", "Show its logs"],
  ]);
  return name.value.trim();
}

function chooseTenant(session) {
  const listing = tenantsOf(session);
  const load = async (typed) => {
    const known = [session.default_tenant, ...(await listing)];
    const names = [...known.filter((name) => name?.includes(typed)), readsAll(session) && typed];
    return [...new Set(names)].filter(Boolean).map((text) => ({ text }));
  };
  const onChoose = ({ text }) => switchTo(session, text);
  choose(byId("tenant"), { label: "Tenant", load, onChoose });
}
