"""Create the clients of boto3, with the host names and authorities that Loki accepts.

Importing this module imports boto3. Does I/O.
"""

import os
from typing import Any
from urllib.parse import urlsplit

from botocore.config import Config as BotoConfig
from botocore.httpsession import get_cert_path
from botocore.session import Session
from botocore.utils import get_environ_proxies

from loki_py.base.system.authorities import authorities_file_with
from loki_py.config.storage_schema import S3HttpConfig


def default_authorities() -> str:
    """Return the file of `AWS_CA_BUNDLE`, or else of the system's and boto3's own."""
    own = os.environ.get("REQUESTS_CA_BUNDLE") or get_cert_path(verify=True)
    return Session().get_config_variable("ca_bundle") or authorities_file_with(own)


def authorities_of(http: S3HttpConfig) -> str:
    """Return the file of the authorities for a bucket; empty if any is accepted."""
    return "" if http.insecure_skip_verify else http.ca_file or default_authorities()


def endpoint_in_environment(service: str) -> str:
    """Return the endpoint that boto3 would take from its variables, if any."""
    if Session().get_config_variable("ignore_configured_endpoint_urls"):
        return ""
    own = os.environ.get(f"AWS_ENDPOINT_URL_{service.upper()}")
    return own or os.environ.get("AWS_ENDPOINT_URL", "")


def client_of(
    session: Any,
    service: str,
    options: BotoConfig,
    *,
    endpoint: str,
    region: str | None,
    authorities: str,
) -> Any:
    """Return a client, without sending any request.

    boto3 creates no client for a host with an underscore, as Compose's services have.
    So that client is created for a similar name, and each request gets the real one.

    Raises: BotoCoreError, ValueError.
    """
    endpoint = endpoint or endpoint_in_environment(service)
    has_underscore = "_" in urlsplit(endpoint).netloc
    if has_underscore:
        options = options.merge(BotoConfig(proxies=get_environ_proxies(endpoint)))
    client = session.client(
        service,
        region_name=region,
        endpoint_url=endpoint.replace("_", "0") if has_underscore else endpoint or None,
        verify=authorities or False,
        config=options,
    )

    def use_real_endpoint(builtins: dict[str, object], **_: object) -> None:
        builtins["SDK::Endpoint"] = endpoint

    if has_underscore:
        client.meta.events.register("before-endpoint-resolution", use_real_endpoint)
    return client
