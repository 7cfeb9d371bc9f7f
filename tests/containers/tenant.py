"""A tenant of a store in containers, which remembers what the store acknowledged."""

import json
import time

REQUEST_S_MAX = 20
RETRY_S_MAX = 300


class Tenant:
    """Sends its requests with curl, because only the sandbox reaches containers."""

    def __init__(self, engine, url, name="fake", token=""):
        self.url = url
        self._engine = engine
        self._headers = ["-H", f"X-Scope-OrgID: {name}"]
        self._headers += ["--oauth2-bearer", token] if token else []
        self._pushed = {}

    def attempt(self, path, *options, body=None):
        curl = "curl", "-sS", "--fail-with-body", "--max-time", str(REQUEST_S_MAX)
        url = self.url + path
        return self._engine.beside(*curl, *self._headers, *options, url, stdin=body)

    def request(self, path, *options, body=None):
        """Return the first successful response; retry as agents do."""
        deadline_s = time.monotonic() + RETRY_S_MAX
        while (done := self.attempt(path, *options, body=body)).returncode:
            assert time.monotonic() < deadline_s, (path, done.stderr, done.stdout)
            time.sleep(0.5)
        return done.stdout

    def push(self, stream, lines):
        values = [[str(ns), line] for ns, line in enumerate(lines, time.time_ns())]
        body = json.dumps({"streams": [{"stream": {"app": stream}, "values": values}]})
        self.request("/loki/api/v1/push", "--json", "@-", body=body)
        self._pushed.setdefault(stream, []).extend(values)

    def check_counts(self):
        """Assert that the store has as many lines as it acknowledged, and no others."""
        result = self._query("query", 'sum by (app) (count_over_time({app=~".+"}[1h]))')
        found = {each["metric"]["app"]: int(each["value"][1]) for each in result}
        expected = {stream: len(values) for stream, values in self._pushed.items()}
        assert expected
        assert found == expected

    def check_lines(self):
        """Assert that the store has exactly the lines that it acknowledged."""
        self.check_counts()
        for stream, values in self._pushed.items():
            result = self._query("query_range", f'{{app="{stream}"}}')
            assert sorted(v for each in result for v in each["values"]) == values

    def _query(self, route, query):
        options = "-d", "limit=5000", "--data-urlencode", f"query={query}"
        response = json.loads(self.request(f"/loki/api/v1/{route}", *options))
        assert not response.get("warnings")
        return response["data"]["result"]
