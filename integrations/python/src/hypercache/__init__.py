"""Caching on HyperCache with tags and leases. The Django backend is `hypercache.django.HyperCache`."""

from ._client import Serializer
from ._decorator import Cache, cached

__all__ = ["Cache", "Serializer", "cached"]
