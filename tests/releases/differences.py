"""The release that serves as the oracle, and where we differ from it on purpose."""

import os
from typing import NamedTuple

from fakes.releases import RELEASED

ORACLE = os.environ.get("LOKI_PY_ORACLE", RELEASED)


class Correction(NamedTuple):
    """What the oracle does wrong in a step, and the result that we must have."""

    wrong: str
    right: object


CORRECTIONS = {
    "empty_regexp": Correction("the panel is blank, with a warning", (1, 0)),
}
"""By the name of a step in `mixture`."""

OUTDATED_TESTS = {
    "tests/api/http/test_parameter_values.py": "an internal function that has moved",
    "tests/api/push/test_large_bodies.py::"
    "test_large_body_is_decoded_in_a_child_process": "no memory for each entry",
    "tests/api/query/test_legacy.py": "an internal function that has moved",
    "tests/api/query/test_tail_route.py::"
    "test_bad_parameter_is_answered_before_the_upgrade": "no header X-Query-Id",
    "tests/api/query/test_tail_route.py::"
    "test_bad_request_is_answered_before_the_upgrade": "no header X-Query-Id",
    "tests/api/syslog/test_syslog_service.py": "an internal module for mixed tenants",
    "tests/api/test_web_ui.py::"
    "test_ui_files_stay_within_their_size_budget": "the web UI has grown",
    "tests/cli/test_client_commands.py::"
    "test_compact_prints_the_result_and_fails_if_a_day_has_a_problem": "one member",
    "tests/cli/test_settings.py::"
    "test_cluster_of_loki_without_a_replication_factor_gets_a_note": "one replica",
    "tests/cli/test_settings.py::"
    "test_escapes_are_kept_only_if_the_file_is_invalid_otherwise": "escapes of 0.3.0",
    "tests/cli/test_time_arguments.py": "an internal function that has moved",
    "tests/client/test_client.py::"
    "test_paging_stops_at_the_limit": "no request for one more entry",
    "tests/client/test_client.py::"
    "test_samples_are_built_from_a_response_or_its_fields": "an undocumented keyword",
    "tests/client/test_clients_page.py::"
    "test_documented_client_versions_match_the_pinned_versions": "older libraries",
    "tests/client/test_proxies.py::"
    "test_a_tail_goes_through_the_proxy": "no query before the tail",
    "tests/client/test_tail.py::"
    "test_tail_deduplication_forgets_old_timestamps": "no horizon",
    "tests/client/test_tail.py::"
    "test_tail_deduplication_remembers_a_bounded_number_of_entries": "no horizon",
    "tests/client/test_tail.py::"
    "test_tail_interrupted_before_its_first_entry_misses_nothing": "no horizon",
}
"""The oracle's tests that must fail, each with what it wrongly expects."""
