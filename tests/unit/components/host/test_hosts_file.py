"""kbootstrap's host names are added to cloud-init's template only where cloud-init generates /etc/hosts."""

from pathlib import Path, PurePosixPath

from kbootstrap.components.host.hosts_file import TemplateBlock
from kbootstrap.steps.block import Block
from tests.support.local_host import due, make

ORIGINAL = "## template:jinja\n127.0.1.1 {{fqdn}} {{hostname}}\n"


def step(directory: Path, lines: str = "198.18.0.11 cp1\n") -> TemplateBlock:
    return TemplateBlock(
        Block(PurePosixPath(directory / "tmpl"), "kbootstrap", lines), PurePosixPath(directory / "hosts")
    )


def test_an_unused_template_is_left_alone(tmp_path: Path) -> None:
    (tmp_path / "tmpl").write_text(ORIGINAL)
    (tmp_path / "hosts").write_text("127.0.0.1 localhost\n")
    assert due(step(tmp_path)) is None


def test_the_template_of_a_removed_cloud_init_is_not_created(tmp_path: Path) -> None:
    (tmp_path / "hosts").write_text(f"# make changes to the master file in {tmp_path}/tmpl\n")
    assert due(step(tmp_path)) is None


def test_a_used_template_has_the_block_until_it_is_removed(tmp_path: Path) -> None:
    template, hosts = tmp_path / "tmpl", tmp_path / "hosts"
    template.write_text(ORIGINAL)
    hosts.write_text(f"# make changes to the master file in {template}\n")
    make(step(tmp_path))
    assert template.read_text() == f"{ORIGINAL}# BEGIN kbootstrap\n198.18.0.11 cp1\n# END kbootstrap\n"
    assert due(step(tmp_path)) is None
    hosts.write_text("# cloud-init no longer manages this file\n")
    make(step(tmp_path, ""))
    assert template.read_text() == ORIGINAL
