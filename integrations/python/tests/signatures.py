"""Input for mypy --strict, which also fails if one of the expected errors goes away."""

from typing import assert_type

from hypercache import Cache, cached

cache = Cache()


@cached(cache, ttl=1)
def name(user_id: int) -> str:
    return str(user_id)


class Shop:
    @cached(cache, ttl=1, key="{item}")
    async def price(self, item: str) -> int:
        return len(item)


async def calls() -> None:
    assert_type(name(user_id=1), str)
    assert_type(await Shop().price("tea"), int)
    await cache.aforget(Shop().price, "tea")
    name("1")  # type: ignore[arg-type]
    cache.forget(name, "1")  # type: ignore[arg-type]
