"""A pytest plugin for ceph/s3-tests, which scripts/suites-s3.sh loads.

A few cases test a feature that Atoll has, but prepare it with one that Atoll
lacks. With --adapt, this plugin replaces that preparation. It changes no
assertion, and no answer that a server has given.
"""

import functools
from collections.abc import Iterator
from typing import Any

import pytest
from botocore.client import BaseClient
from s3tests import functional as suite

Fields = dict[str, Any]

call_server = BaseClient._make_api_call


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--adapt", action="store_true", help="adapt the cases' set-up")


def pytest_configure() -> None:
    """Replaces the suite's clean-up around each case, with or without --adapt.

    Each case gets a new prefix for its buckets, so that its leftovers fail no
    other. The clients are reused, because making one is slow.
    """
    suite.setup = suite.configure
    suite.teardown = delete_buckets


@functools.cache
def owners() -> list[BaseClient]:
    return [suite.get_client(), suite.get_alt_client(), suite.get_tenant_client()]


def delete_buckets() -> None:
    for client in owners():
        suite.nuke_prefixed_buckets(suite.get_prefix(), client)


@pytest.fixture(autouse=True)
def adapt(request: pytest.FixtureRequest) -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        if request.config.getoption("--adapt"):
            patch.setattr(BaseClient, "_make_api_call", call)
        yield


def call(client: BaseClient, operation: str, params: Fields) -> Fields:
    """Stands in for each call of boto3."""
    if operation == "CreateMultipartUpload" and params["Key"].endswith("/"):
        # Such a key is a directory. The case only needs some second upload.
        params = {**params, "Key": params["Key"] + "file"}
    return call_server(client, operation, params)
