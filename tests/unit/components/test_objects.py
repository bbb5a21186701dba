"""Merging and serialization of structured configuration."""

import pytest
import yaml

from kbootstrap.components.objects import yaml_file


def test_a_file_that_many_hosts_have_is_written_once(monkeypatch: pytest.MonkeyPatch) -> None:
    written = []
    real = yaml.dump_all
    monkeypatch.setattr(yaml, "dump_all", lambda *values, **how: written.append(values) or real(*values, **how))
    files = {yaml_file({"kind": "Test", "on": True, "hosts": 100}) for _ in range(100)}
    assert len(files) == len(written) == 1


def test_what_looks_different_is_another_file() -> None:
    assert yaml_file({"on": True}) != yaml_file({"on": 1}) != yaml_file({"on": 1.0})
