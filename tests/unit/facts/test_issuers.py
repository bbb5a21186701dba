"""The check of an OIDC issuer: curl's output, and the script on a host without an apiserver."""

from pathlib import PurePosixPath

import pytest

from kbootstrap.facts.installed.issuers import IssuerFailure
from tests.support.local_host import read_here

FACT = IssuerFailure("https://a", None, "absent.service", PurePosixPath("/absent"))


@pytest.mark.parametrize(
    ("output", "failure"),
    [
        (b'{\n"issuer": "https://a"}\n200 ', ""),
        (b'{"issuer": "https://a/"}\n200 ', "its discovery document names the issuer 'https://a/'"),
        (b"<html>\n200 ", "/.well-known/openid-configuration is not a discovery document"),
        (b"[]\n404 ", "HTTP 404 for /.well-known/openid-configuration"),
        (b"\n000 SSL certificate problem", "SSL certificate problem"),
    ],
)
def test_the_failure_is_described(output: bytes, failure: str) -> None:
    assert FACT.value(output) == failure


def test_an_issuer_that_no_apiserver_uses_is_not_requested() -> None:
    assert read_here(FACT)[FACT] == ""
