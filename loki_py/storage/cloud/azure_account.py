"""Choose the endpoint and the credentials of an Azure storage account."""

import os
from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any

from loki_py.base.system.extras import require_extra
from loki_py.config.azure import CLOUDS, AzureConnection
from loki_py.config.storage_schema import AzureAccount

if TYPE_CHECKING:
    from obstore.store import AzureStore


def azure_factory(account: AzureAccount, container: str) -> Callable[..., AzureStore]:
    """Return a function from obstore's client options to a client.

    Raises: ConfigInvalid if obstore is missing; ValueError if no account is named.
    """
    require_extra("azure", "obstore", needed_by="Azure Blob Storage")
    from obstore.store import AzureStore  # noqa: PLC0415  # optional

    settings: Any = settings_of(account, os.environ)
    return partial(AzureStore, container, config=settings)


def settings_of(
    account: AzureAccount, environment: Mapping[str, str]
) -> dict[str, str]:
    """Return obstore's settings, to which it adds the variables `AZURE_*`."""
    connection = account.connection(environment)
    authority = (
        account.active_directory_endpoint or CLOUDS[account.environment].authority
    )
    settings = {
        "account_name": connection.account,
        "endpoint": connection.endpoint,
        "authority_host": authority.rstrip("/"),
        "client_id": account.client_id or account.user_assigned_id,
        "tenant_id": account.tenant_id,
        **_credentials_of(account, connection, environment),
    }
    return {name: value for name, value in settings.items() if value}


def _credentials_of(
    account: AzureAccount, connection: AzureConnection, environment: Mapping[str, str]
) -> dict[str, str]:
    """Name the kind of credentials, so that no variable overrides the settings."""
    if connection.signature:
        return {"credential_type": "sas_token", "sas_key": connection.signature}
    has_identity = not account.connection_string
    if has_identity and account.use_federated_token:
        return {"credential_type": "workload_identity"}
    if has_identity and account.use_service_principal:
        secret = account.client_secret.get_secret_value()
        return {"credential_type": "client_secret", "client_secret": secret}
    if has_identity and account.use_managed_identity:
        return {"credential_type": "managed_identity"}
    if key := connection.key or environment.get("AZURE_STORAGE_KEY"):
        return {"credential_type": "access_key", "account_key": key}
    return {}
