"""`lake`: how other query engines access the logs."""

from typing import Annotated, Self
from urllib.parse import urlsplit

from pydantic import model_validator

from loki_py.config.sections import ONE_OR_MANY, Port, Secret, Section

_SCHEMES = {"http", "https", "clickhouse", "chdb"}


class LakeConfig(Section):
    """`lake`: everything is off by default.

    Attributes:
        enabled: whether the compactor publishes Iceberg tables, and queriers serve
            their catalog.
        clickhouse: DSNs of the databases that the tables are copied to.
        flight_listen_port: the port of the Arrow Flight listener; 0 turns it off.
    """

    enabled: bool = False
    clickhouse: Annotated[tuple[Secret, ...], ONE_OR_MANY] = ()
    flight_listen_port: Port = 0

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.clickhouse and not self.enabled:
            raise ValueError("clickhouse needs enabled: true")
        for number, dsn in enumerate(self.clickhouse):
            if urlsplit(dsn.get_secret_value()).scheme not in _SCHEMES:
                raise ValueError(
                    f"clickhouse.{number} is not a DSN such as https://user:password@host/db"
                )
        return self
