"""`lake`: how other query engines reach the logs."""

from loki_py.config.sections import Section


class LakeConfig(Section):
    """`lake`: everything is off by default.

    Attributes:
        enabled: whether the compactor publishes Iceberg tables, and queriers serve
            their catalog.
    """

    enabled: bool = False
