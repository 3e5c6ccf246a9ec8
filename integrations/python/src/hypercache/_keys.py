"""Digests of arguments that are the same in every process, as `hash`, `repr` and pickles are not."""

import dataclasses
import hashlib
import json
import sys
from collections import OrderedDict
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from pathlib import PurePath
from typing import Any
from uuid import UUID

#: How deeply arguments may nest. It also ends cycles.
MAX_DEPTH = 32


def digest(value: object) -> str:
    return hashlib.sha256(json.dumps(_canonical(value, 0)).encode()).hexdigest()[:32]


def _canonical(value: object, depth: int) -> object:
    if depth > MAX_DEPTH:
        raise ValueError(f"an argument is nested more than {MAX_DEPTH} deep; give @cached a key")
    kind = f"{type(value).__module__}.{type(value).__qualname__}"
    if isinstance(value, Enum):
        return [kind, _canonical(value.value, depth + 1)]
    if value is None or isinstance(value, int | float | str):
        return [kind, value]
    if isinstance(value, bytes | bytearray):
        return [kind, value.hex()]
    if isinstance(value, date | time):
        return [kind, value.isoformat(), str(getattr(value, "tzinfo", None))]
    if isinstance(value, timedelta | Decimal | UUID | PurePath):
        return [type(value).__name__, str(value)]
    if isinstance(value, IPv4Address | IPv6Address | IPv4Network | IPv6Network):
        return [kind, str(value)]
    if isinstance(value, type):
        return [kind, value.__module__, value.__qualname__]
    if dataclasses.is_dataclass(value):
        value = {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    if isinstance(value, dict):
        # Not `value.items()`: Django's QueryDict shows only the last value of each key there.
        pairs = value.items() if isinstance(value, OrderedDict) else dict.items(value)
        items: list[object] = [[_canonical(part, depth + 1) for part in pair] for pair in pairs]
    elif isinstance(value, list | tuple | set | frozenset):
        items = [_canonical(item, depth + 1) for item in value]
    elif (state := _pydantic_state(value)) is not None:
        return [kind, [_canonical(part, depth + 1) for part in state]]
    else:
        raise TypeError(f"an argument of type {kind} has no stable cache key; give @cached a key")
    return [kind, items if isinstance(value, list | tuple | OrderedDict) else sorted(items, key=json.dumps)]


def _pydantic_state(value: Any) -> list[object] | None:
    """What tells a Pydantic value from others. `model_dump` would drop excluded fields and mask secrets."""
    # Pydantic is optional: a caller that has such a value has imported it.
    pydantic = sys.modules.get("pydantic")
    if pydantic is None or pydantic.VERSION.startswith("1."):
        return None
    if isinstance(value, pydantic.BaseModel):
        fields = {name: field for name, field in vars(value).items() if name in type(value).model_fields}
        return [fields, value.model_extra, value.model_fields_set, value.__pydantic_private__]
    if isinstance(value, pydantic.SecretStr | pydantic.SecretBytes):
        return [value.get_secret_value()]
    return [str(value)] if isinstance(value, pydantic.AnyUrl) else None
