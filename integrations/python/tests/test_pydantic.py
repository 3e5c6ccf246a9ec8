"""Pydantic models as arguments of `@cached`, alone and inside dataclasses."""

import dataclasses
import itertools
import unittest

import pydantic
from hypercache import Cache, cached
from support import NODES, STORE


class Query(pydantic.BaseModel, extra="allow"):
    page: int = 1
    hidden: int = pydantic.Field(0, exclude=True)
    token: pydantic.SecretStr | None = None
    site: pydantic.HttpUrl | None = None
    client: pydantic.IPvAnyAddress | None = None
    _tenant: int = 0


class OtherQuery(Query):
    pass


@dataclasses.dataclass
class Search:
    query: Query


@pydantic.dataclasses.dataclass
class Link:
    url: pydantic.AnyUrl


def arguments(number: int) -> list[object]:
    private, url = Query(), f"https://example.com/{number}"
    private._tenant = number
    return [
        *(Query(**{field: number}) for field in ("page", "hidden", "client", "extra")),
        Query(token=str(number)),
        Query(site=url),
        private,
        OtherQuery(page=number),
        Search(Query(page=number)),
        Link(url),
        pydantic.RootModel[set[int]]({number}),
    ]


class Arguments(unittest.TestCase):
    def test_models_share_a_key_only_if_the_function_cannot_tell_them_apart(self) -> None:
        count = itertools.count(1)
        get = cached(Cache(NODES[0], store=STORE), ttl=600, name="models")(lambda _: next(count))
        for _ in range(2):
            values = [Query(), *arguments(1), *arguments(2)]
            self.assertEqual([get(value) for value in values], [*range(1, len(values) + 1)])
