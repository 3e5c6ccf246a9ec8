"""A plugin for pytest that runs the tests of RedisVL and redis-om on the server at REDIS_URL."""

import functools
import importlib
import os
import sys
import types
from urllib.parse import urlsplit

import pytest

# By a part of the name of a test: why it cannot pass. RedisVL itself skips those that need SVS-VAMANA, an
# outside service, or its own Redis Cluster in containers.
ALLOWS_MORE = "It expects a refusal of FT.INFO or FT._LIST, which such users may run since release 0.2.0."
EXCEPTIONS = {
    "test_voyageai_": "It tests the client of an outside service.",
    "under_a_read_write_acl": ALLOWS_MORE,
    "test_exists_under_acl_without_admin_commands": ALLOWS_MORE,
    "test_semantic_router.py::test_different_vector_dtypes": "It sends FLOAT32 to a BFLOAT16 index.",
    "test_migrate_status_and_run_and_create_cli": "It connects to port 6380, whatever it is told.",
    "test_migrate_rollback_cli_dry_run": "It connects to port 6380, whatever it is told.",
}
# Some tests catch every error, and skip with these words. That counts as a failure.
HIDDEN_FAILURES = ("Required Redis modules not available", "Not using a late enough version")
# One model of the same width serves all tests, which saves a large download.
MODELS = {"redis/langcache-embed-v1": "sentence-transformers/all-mpnet-base-v2"}


class DockerCompose:
    """Takes the place of the container that RedisVL's tests would start."""

    def __init__(self, **options):
        self.url = urlsplit(os.environ["REDIS_URL"])

    def start(self):
        """The server runs already."""

    def stop(self):
        """The scenario ends the server."""

    def get_service_host_and_port(self, service, port):
        return self.url.hostname, self.url.port


sys.modules["testcontainers"] = types.ModuleType("testcontainers")
sys.modules["testcontainers.compose"] = types.SimpleNamespace(DockerCompose=DockerCompose)


def pytest_collection_modifyitems(items):
    for item in items:
        for part, reason in EXCEPTIONS.items():
            if part in item.nodeid:
                item.add_marker(pytest.mark.skip(reason=reason))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport():
    report = yield
    if report.skipped and any(words in str(report.longrepr) for words in HIDDEN_FAILURES):
        report.outcome, report.longrepr = "failed", str(report.longrepr)
    return report


def pytest_configure(config):
    # redis-om's source package has only the synchronous copy of its tests, which imports from the other.
    if os.path.isdir("tests_sync"):
        sys.modules["tests"] = importlib.import_module("tests_sync")
        return
    library = importlib.import_module("sentence_transformers")
    load = functools.cache(library.SentenceTransformer)
    library.SentenceTransformer = lambda name, **options: load(MODELS.get(name, name))
