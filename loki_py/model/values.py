"""The decorator `dataclass` for our classes, without most of its time at import.

For each class, `dataclasses` compiles the text of up to eight methods. With all classes
of a server, that took a quarter of the time from its start to `/ready`. msgspec makes
the same class in a thirtieth of the time, and its instances in a seventh.

`replace`, `fields` and `is_dataclass` work as with any dataclass. Classes with a base
class or with options for single fields are left to `dataclasses`; so must be classes
that others inherit from.
"""

import dataclasses
from collections.abc import Callable, Mapping
from functools import cache
from typing import TYPE_CHECKING, Any, Generic, cast

import msgspec

__all__ = ["dataclass", "replace"]


class _Fields:
    """The fields of a class for `dataclasses`, made when they are first asked for."""

    def __get__(self, _: object, cls: type[msgspec.Struct]) -> Mapping[str, Any]:
        return _fields_of(cls)


@cache
def _fields_of(cls: type[msgspec.Struct]) -> Mapping[str, Any]:
    made: Any = dataclasses.make_dataclass(cls.__name__, cls.__struct_fields__)
    fields: Mapping[str, Any] = made.__dataclass_fields__
    return fields


def _factory_of(field: "dataclasses.Field[Any]") -> Any:
    """Return what makes the field's default, None if the field has other options."""
    options = (field.init, field.repr, field.compare, field.hash, field.kw_only)
    has_others = options != (True, True, True, None, dataclasses.MISSING)
    is_made = field.default_factory is not dataclasses.MISSING
    return field.default_factory if is_made and not has_others else None


def _refuse_heir(cls: type) -> None:
    """Refuse a subclass, which would ignore its own options and fields.

    Raises: TypeError.
    """
    raise TypeError(f"{cls.__base__} must be made by `dataclasses`")


def _struct_of(cls: type, **options: bool) -> type | None:
    """Return the class as msgspec makes it, None if it can not."""
    if not {*cls.__bases__} <= {object, Generic}:
        return None
    body = {
        "__qualname__": cls.__qualname__,
        "__dataclass_fields__": _Fields(),
        "__init_subclass__": _refuse_heir,
    }
    for name, value in vars(cls).items():
        if isinstance(value, dataclasses.Field):
            factory = _factory_of(value)
            if factory is None:
                return None
            body[name] = msgspec.field(default_factory=factory)
        elif name not in {"__dict__", "__weakref__"}:
            body[name] = value
    bases = (msgspec.Struct, *(base for base in cls.__bases__ if base is not object))
    made: Any = type(msgspec.Struct)
    struct: Any = made(cls.__name__, bases, body, **options)
    # msgspec has them in alphabetical order.
    struct.__slots__ = struct.__struct_fields__
    return cast("type", struct)


if TYPE_CHECKING:
    from dataclasses import dataclass, replace
else:

    def replace(value: Any, /, **changes: Any) -> Any:
        """Do what `dataclasses.replace` does, in a tenth of its time."""
        is_struct = isinstance(value, msgspec.Struct)
        return (msgspec.structs if is_struct else dataclasses).replace(value, **changes)

    def dataclass(
        *, slots: bool = False, weakref_slot: bool = False, **options: bool
    ) -> Callable[[type], type]:

        def made(cls: type) -> type:
            weakref = weakref_slot or not slots
            found = _struct_of(cls, dict=not slots, weakref=weakref, **options)
            if found is not None:
                return found
            return dataclasses.dataclass(
                slots=slots, weakref_slot=weakref_slot, **options
            )(cls)

        return made
