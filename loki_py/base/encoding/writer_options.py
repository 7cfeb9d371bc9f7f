"""Options of pyarrow's writers that determine the exact bytes of our files.

They are set explicitly because the defaults change between releases of pyarrow. The
defaults for IPC streams also depend on environment variables.
"""

import pyarrow as pa

PARQUET_OPTIONS = {
    "version": "2.6",  # has timestamps in ns and unsigned integers
    "data_page_version": "1.0",  # `chunks.pack.pages` supports no other
    "compression": "zstd",
    "use_byte_stream_split": False,
    "use_compliant_nested_type": True,
    "use_deprecated_int96_timestamps": False,
    "write_page_checksum": True,
    "write_page_index": False,  # we put our own data between row groups and footer
}


def ipc_options(compression: str | None = None) -> pa.ipc.IpcWriteOptions:
    return pa.ipc.IpcWriteOptions(
        metadata_version=pa.ipc.MetadataVersion.V5,
        use_legacy_format=False,
        compression=compression,
        use_threads=False,  # our tables are small, and a handover costs more
    )
