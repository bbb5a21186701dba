"""Where `inventory recover` looks for the files that an inventory references."""

from kbootstrap.backups.inventory.references import list_references
from kbootstrap.model.yaml.document import parse_document
from tests.support.contracts.backups import RECIPIENT
from tests.support.inventories import BASE

BACKUP = f"""backup:
  recipients: [{RECIPIENT}]
  targets:
    far:
      type: s3
      path: bucket
      append_only: true
      secrets: {{secret_access_key: {{file: hosts}}}}
      prune_account: {{secrets: {{secret_access_key: {{file: janitor}}}}}}
"""


def test_the_hosts_have_a_targets_secret_but_not_that_of_its_prune_account(tmp_path):
    references = list_references(parse_document(BASE + BACKUP, tmp_path / "inventory.yml"), {})
    copies = {one.name.rpartition("/")[2]: one.copy for one in references}
    assert "on etcd hosts" in copies["hosts"]
    assert copies["janitor"].startswith("not on the cluster")
