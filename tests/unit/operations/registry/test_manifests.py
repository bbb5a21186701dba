"""Which images a registry may delete."""

from kbootstrap.operations.registry.clean import parse_listing, untagged_images

LISTING = """\
tag repositories/shop/web/_manifests/tags/latest/current/link sha256:aa
tag repositories/tools/_manifests/tags/1/current/link sha256:10
image repositories/shop/web/_manifests/revisions/sha256/aa/link 300
image repositories/shop/web/_manifests/revisions/sha256/bb/link 100
image repositories/shop/web/_manifests/revisions/sha256/cc/link 200
image repositories/tools/_manifests/revisions/sha256/10/link 100
image repositories/tools/_manifests/revisions/sha256/11/link 100
image repositories/tools/_manifests/revisions/sha256/12/link 100
image repositories/left/_manifests/revisions/sha256/11/link 100
index 10 sha256:11 sha256:ff
"""


def test_tagged_images_and_their_index_members_are_kept():
    found = sorted(untagged_images(parse_listing(LISTING), before=150))
    assert found == [("left", "sha256:11"), ("shop/web", "sha256:bb"), ("tools", "sha256:12")]


def test_recent_images_are_kept():
    assert list(untagged_images(parse_listing(LISTING), before=100)) == []


def test_a_registry_without_images():
    assert list(untagged_images(parse_listing(""), before=1)) == []
