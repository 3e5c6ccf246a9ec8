"""Digests of arguments that are the same in every process, as `hash`, `repr` and pickles are not."""

import dataclasses
import hashlib
import json
from collections import OrderedDict
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import PurePath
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
    else:
        raise TypeError(f"an argument of type {kind} has no stable cache key; give @cached a key")
    return [kind, items if isinstance(value, list | tuple | OrderedDict) else sorted(items, key=json.dumps)]
