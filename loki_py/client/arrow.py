"""Import pyarrow, which the client's own distribution makes optional."""

try:
    import pyarrow as pa
except ModuleNotFoundError as error:
    error.add_note("Tables and Flight need the extra [arrow]: pip install pyarrow")
    raise

__all__ = ["pa"]
