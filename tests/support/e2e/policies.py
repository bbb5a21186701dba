"""Constants of the tests of NetworkPolicies."""

from tests.support.e2e.versions import lab_release

AGNHOST = lab_release().image_reference("agnhost")
"""An image that `verify` has put on every node."""
HOLDS_SECONDS = 30
