/** The welcome view of an empty store: how to send the first lines. */

import { BASE, request } from "./api.js";
import { button, copy, el, link, shell, showToast } from "./dom.js";
import { state } from "./state.js";

const SAMPLE = [
  ["info", "GET /cart status=200 took=12ms"],
  ["info", "GET /orders status=200 took=31ms"],
  ["warn", "GET /cart status=429 took=2ms"],
  ["error", "POST /pay status=502 took=1.5s"],
];

/** Return a setup snippet for each client, with this store's address and the tenant filled in. */
function snippetsOf() {
  const address = BASE.replace(/\/$/, "");
  const push = `${address}/loki/api/v1/push`;
  const line = '{"streams":[{"stream":{"app":"web"},"values":[["\'$(date +%s%N)\'","hello"]]}]}';
  const tenant = state.tenant;
  const quoted = JSON.stringify(tenant);
  return {
    "loki-py": `git log --reverse --format='%h %an: %s' |\n  .venv/bin/loki-py push --addr=${address}${tenant && ` --org-id=${shell(tenant)}`} --label app=git`,
    curl: `curl -H 'Content-Type: application/json' ${tenant && `-H ${shell(`X-Scope-OrgID: ${tenant}`)} `}\\\n  ${push} \\\n  --data-raw '${line}'`,
    Alloy: `local.file_match "logs" {
  path_targets = [{__path__ = "/var/log/*.log", app = "web"}]
}
loki.source.file "logs" {
  targets    = local.file_match.logs.targets
  forward_to = [loki.write.here.receiver]
}
loki.write "here" {
  endpoint {
    url = "${push}"${tenant && `\n    tenant_id = ${quoted}`}
  }
}`,
    Promtail: `clients:
  - url: ${push}${tenant && `\n    tenant_id: ${quoted}`}
scrape_configs:
  - job_name: logs
    static_configs:
      - targets: [localhost]
        labels: {app: web, __path__: /var/log/*.log}`,
    OpenTelemetry: `exporters:
  otlp_http:
    endpoint: ${address}/otlp${tenant && `\n    headers: {X-Scope-OrgID: ${quoted}}`}
service:
  pipelines:
    logs: {receivers: [otlp], exporters: [otlp_http]}`,
    "Python logging": `import logging
from loki_py.client import LokiHandler

logging.basicConfig(level="INFO", handlers=[LokiHandler("${address}", {"app": "web"}${tenant && `, tenant=${quoted}`})])
logging.info("hello")`,
  };
}

/** Draw the setup snippets and return the heading; `refresh` is called after pushing a sample. */
export function drawWelcome(host, title, refresh) {
  const heading = el("h2", title);
  const text = el("pre.code", { tabindex: 0 });
  const snippets = snippetsOf();
  const tabs = Object.keys(snippets).map((name) => button(name, () => show(name)));
  const show = (name) => {
    text.textContent = snippets[name];
    for (const tab of tabs) tab.setAttribute("aria-current", String(tab.textContent === name));
  };
  const sample = async () => {
    push.disabled = true;
    const nowMs = Date.now();
    const streams = SAMPLE.map(([level, line], at) => ({
      stream: { app: "sample", level },
      values: [[`${nowMs - (SAMPLE.length - at) * 1e3}000000`, line]],
    }));
    const headers = { "Content-Type": "application/json" };
    try {
      await request(
        "loki/api/v1/push",
        {},
        { method: "POST", headers, body: JSON.stringify({ streams }) },
      );
      refresh();
    } catch (error) {
      push.disabled = false;
      showToast(error.message);
    }
  };
  const push = button("Push a sample", sample, { class: "primary" });
  show("loki-py");
  document.body.dataset.view = "welcome";
  host.replaceChildren(
    heading,
    el("p", "Send some lines; they appear here as soon as they arrive. ", push),
    el("nav", { "aria-label": "Ways to send lines" }, tabs),
    text,
    link("Copy", () => copy(text.textContent)),
  );
  return heading;
}
