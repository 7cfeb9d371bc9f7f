"""Request parameters: defaults, precedence and the order of checks."""

import httpx
import pytest
from fakes.listener import new_server
from fakes.queries import FakeQueries

from loki_py.api.context import ApiContext, Tenancy
from loki_py.api.query import labels
from loki_py.api.query import queries as query
from loki_py.base.runtime.clock import ManualClock
from loki_py.base.runtime.metrics import RequestMetrics, new_registry

S = 1_000_000_000
NOW_NS = 1_767_229_200 * S
HOUR_NS = 3_600 * S
RANGE = "/loki/api/v1/query_range"


class RecordingServer:
    """A server that records the queries it receives."""

    def __init__(self):
        self.queries = FakeQueries()
        context = ApiContext(
            Tenancy(enabled=False),
            ManualClock(NOW_NS),
            RequestMetrics(new_registry("1")),
            lambda: True,
        )
        routers, querier = [query.router, labels.router], {"queries": self.queries}
        self.app = new_server(routers, {}, context, version="1", querier=querier)

    async def send(self, path, **sent):
        """Send a GET, or a POST if there is a body; return the response."""
        transport = httpx.ASGITransport(self.app)
        async with httpx.AsyncClient(
            transport=transport, base_url="http://t"
        ) as client:
            return await client.request("POST" if sent else "GET", path, **sent)

    async def parsed_request(self, path, **sent):
        """Return the parsed request that the query service received."""
        response = await self.send(path, **sent)
        assert response.status_code == 200, response.text
        return self.queries.requests[-1][1]


@pytest.fixture
def api():
    return RecordingServer()


async def test_range_defaults_to_the_last_hour_newest_first(api):
    request = await api.parsed_request(f"{RANGE}?query=x")

    assert (request.start_ns, request.end_ns) == (NOW_NS - HOUR_NS, NOW_NS)
    assert request.limit == 100
    assert request.newest_first
    assert request.step_ns == 14 * S
    assert request.interval_ns == 0


async def test_empty_parameter_is_treated_as_missing(api):
    names = ["start", "end", "since", "limit", "direction", "step", "interval"]
    empty = "&".join(f"{name}=" for name in names)

    given = await api.parsed_request(f"{RANGE}?query=x&{empty}")

    assert given == await api.parsed_request(f"{RANGE}?query=x")


async def test_since_counts_back_from_the_earlier_of_end_and_now(api):
    """If `end` is in the future, the start is the current time minus `since`."""
    past = await api.parsed_request(f"{RANGE}?query=x&since=10m&end=1767229000")
    future = await api.parsed_request(f"{RANGE}?query=x&since=10m&end=1767239200")

    assert past.start_ns == 1_767_229_000 * S - 600 * S
    assert future.start_ns == NOW_NS - 600 * S


async def test_equal_start_and_end_are_accepted(api):
    request = await api.parsed_request(f"{RANGE}?start=1767225610&end=1767225610")

    assert request.start_ns == request.end_ns


async def test_direction_is_case_insensitive(api):
    assert not (await api.parsed_request(f"{RANGE}?direction=ForWard")).newest_first
    assert (await api.parsed_request(f"{RANGE}?direction=backward")).newest_first


@pytest.mark.parametrize(
    ("query", "message"),
    [
        (
            "start=abc",
            (
                "could not parse 'start' parameter: "
                'strconv.ParseInt: parsing "abc": invalid syntax'
            ),
        ),
        (
            "end=x",
            (
                "could not parse 'end' parameter: "
                'strconv.ParseInt: parsing "x": invalid syntax'
            ),
        ),
        (
            "since=x",
            "could not parse 'since' parameter: not a valid duration string: \"x\"",
        ),
        (
            "start=1767225700000000000&end=1767225650000000000",
            "end timestamp must not be before or equal to start time",
        ),
        ("limit=abc", 'strconv.Atoi: parsing "abc": invalid syntax'),
        ("direction=x", "invalid direction 'x'"),
        (
            "step=-1",
            (
                "zero or negative query resolution step widths are not accepted."
                " Try a positive integer"
            ),
        ),
        (
            "step=0",
            (
                "zero or negative query resolution step widths are not accepted."
                " Try a positive integer"
            ),
        ),
        (
            "step=nan",
            (
                "zero or negative query resolution step widths are not accepted."
                " Try a positive integer"
            ),
        ),
        (
            "step=0.1",
            (
                "exceeded maximum resolution of 11,000 points per time series."
                " Try increasing the value of the step parameter"
            ),
        ),
        ("step=zz", 'cannot parse "zz" to a valid duration'),
        ("interval=-5", "interval must be >= 0"),
    ],
)
async def test_wrong_range_is_refused(api, query, message):
    response = await api.send(f"{RANGE}?{query}")

    assert (response.status_code, response.text) == (400, message)


@pytest.mark.parametrize(
    ("query", "named"),
    [
        ("start=x&end=y&since=z", "since"),
        ("start=x&end=y&limit=0", "end"),
        ("start=2&end=1&limit=0", "end timestamp"),
        ("direction=x&limit=0&step=0", "limit"),
        ("direction=x&step=0", "direction"),
        ("interval=-1&step=0", "step"),
    ],
)
async def test_error_names_the_invalid_parameter_that_loki_checks_first(
    api, query, named
):
    assert named in (await api.send(f"{RANGE}?{query}")).text


async def test_invalid_time_error_of_an_instant_query_omits_the_parameter_name(api):
    response = await api.send("/loki/api/v1/query?time=bad")

    assert response.text == 'strconv.ParseInt: parsing "bad": invalid syntax'


async def test_instant_query_time_defaults_to_now(api):
    assert (await api.parsed_request("/loki/api/v1/query?query=x")).time_ns == NOW_NS


async def test_labels_route_takes_an_optional_selector(api):
    path = "/loki/api/v1/labels"
    with_query = await api.parsed_request(f"{path}?query=%7Ba%3D%22b%22%7D")

    assert with_query.selectors == ('{a="b"}',)
    assert (await api.parsed_request(path)).selectors == ()


async def test_series_accepts_match_with_or_without_brackets_and_drops_duplicates(api):
    path = "/loki/api/v1/series?match[]=a&match=b&match[]=b"

    assert (await api.parsed_request(path)).selectors == ("b", "a")


async def test_series_request_with_too_many_selectors_is_refused(api):
    matchers = "&".join(f"match[]=%7Ba={number}%7D" for number in range(201))

    response = await api.send(f"/loki/api/v1/series?{matchers}")

    assert (response.status_code, response.text) == (400, "201 selectors; limit is 200")


async def test_repeated_parameter_uses_its_first_value_and_form_overrides_url(api):
    form = {"query": "body"}
    posted = await api.parsed_request(f"{RANGE}?limit=5&query=url", data=form)
    twice = await api.parsed_request(f"{RANGE}?limit=5&limit=7")

    assert (posted.query, posted.limit) == ("body", 5)
    assert twice.limit == 5


async def test_form_body_may_contain_unescaped_utf8(api):
    posted = await api.parsed_request(
        RANGE,
        content="query=ü".encode(),
        headers={"Content-Type": "application/x-www-form-urlencoded; charset=utf-8"},
    )

    assert posted.query == "ü"


@pytest.mark.parametrize("query", ["query=%zz", "query=%"])
async def test_invalid_percent_escape_is_refused(api, query):
    response = await api.send(f"{RANGE}?{query}")

    assert response.status_code == 400
    assert response.text.startswith("invalid URL escape")


async def test_too_many_parameters_are_refused(api):
    response = await api.send(RANGE, content="&".join(["a=1"] * 10_001), headers=FORM)

    assert (response.status_code, response.text) == (
        400,
        "more than 10000 request parameters",
    )


FORM = {"Content-Type": "application/x-www-form-urlencoded"}
