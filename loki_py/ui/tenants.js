/** The choice of a tenant. An empty `state.tenant` stands for the session's default tenant. */

import { request } from "./api.js";
import { byId, el, link } from "./dom.js";
import { choose, openDialog } from "./popup.js";
import { go, state } from "./state.js";

/** Longer than the server waits for an ingester that hangs. */
const LISTING_MS_MAX = 5_000;
const LINKS_MAX = 20;

const currentIn = (session) => state.tenant || session.default_tenant;
const readsAll = (session) => !session.needs_token || session.tenants.includes("*");
const switchTo = (session, name) =>
  go({ tenant: name === session.default_tenant ? "" : name, line: "" });

/** Make sure that requests have a tenant, and show it. `sent` is the one of the session's request. */
export async function settleTenant(session, sent) {
  const adopt = (tenant) => go({ tenant }, { replace: true, isQuiet: true });
  // A proxy may set the tenant, whichever one the page has sent.
  if (session.tenant && session.tenant !== sent) adopt(session.tenant);
  while (!currentIn(session)) adopt((await tenantsOf(session))[0] ?? (await askForTenant()));
  byId("tenant").replaceChildren("tenant ", el("b", currentIn(session)), " ▾");
  byId("tenant").onclick = () => chooseTenant(session);
}

/** Return the current tenant, and a paragraph with links to the others; both may be "". */
export async function tenantsHint() {
  const session = await request("session");
  if (!session.needs_tenant) return { tenant: "", hint: "" };
  const tenant = currentIn(session);
  const others = (await tenantsOf(session)).filter((name) => name !== tenant);
  const links = others
    .slice(0, LINKS_MAX)
    .flatMap((name, at) => [at ? ", " : "", link(name, () => switchTo(session, name))]);
  const more = others.length > LINKS_MAX ? ` and ${others.length - LINKS_MAX} more` : "";
  return { tenant, hint: links.length ? el("p", "Other tenants: ", links, more) : "" };
}

/** Return the user's tenants. For a user of all tenants, those with stored data are added. */
async function tenantsOf(session) {
  const named = session.tenants.filter((each) => each !== "*");
  if (!readsAll(session)) return named;
  const options = { signal: AbortSignal.timeout(LISTING_MS_MAX), headers: { "X-Scope-OrgID": "" } };
  const { data = [] } = await request("session/tenants", {}, options).catch(() => ({}));
  return [...new Set([...named, ...data])];
}

async function askForTenant() {
  const name = el("input", { required: true, "aria-label": "Tenant" });
  await openDialog("Which tenant?", el("p", name), [["enter", "Show its logs"]]);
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
