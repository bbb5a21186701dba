"""Waiting for webhooks: the API rejects an operator's objects until its webhook runs with a trusted certificate."""

from collections.abc import Iterator, Sequence

from kbootstrap.components.cluster.kubectl import FIELD_MANAGER, with_retries
from kbootstrap.components.cluster.manifests import apply_command, define_objects
from kbootstrap.components.shell.scripts import source
from kbootstrap.model.objects.manifests import Object, ObjectKey
from kbootstrap.shell import Script, sh
from kbootstrap.transport.timeouts import scaled

WEBHOOK_SECONDS = 300
"""Timeout for an operator to pull its image and start, before scaling."""

CONFIGURATIONS = frozenset(
    ("admissionregistration.k8s.io", f"{kind}WebhookConfiguration") for kind in ("Mutating", "Validating")
)


_FAIL = sh(t"""\
printf '%s\\n' "$output" >&2
[ -z "$webhook" ] || echo "the webhook $webhook did not respond in time: find its pod with" \\
  '`kubectl get pods --all-namespaces`, and repair it' >&2
exit 1""")


def _retry(command: Script, give_up: Script) -> Script:
    """Shell that repeats a command while a webhook cannot be called. One that denies a request is not waited for."""
    return sh(t"""\
deadline=$(( $(date +%s) + {scaled(WEBHOOK_SECONDS)} )); announced=
until output=$( (
{command}
) 2>&1 >/dev/null ); do
{source("failing-webhook")}  if [ -z "$webhook" ] || [ "$(date +%s)" -ge "$deadline" ]; then {give_up}; fi
  [ "$webhook" = "$announced" ] || tell "waiting for the webhook $webhook"
  announced=$webhook; sleep 2
done""")


def apply_with_webhooks(objects: Sequence[Object], manager: str = FIELD_MANAGER) -> Iterator[Script]:
    """Shell that applies objects in this order, and waits for the webhooks that they need."""
    configurations = [item for item in objects if ObjectKey.of(item)[:2] in CONFIGURATIONS]
    others = [item for item in objects if ObjectKey.of(item)[:2] not in CONFIGURATIONS]
    apply = sh(t"objects | {apply_command('-', manager)}")
    retry = _retry(with_retries(apply), _FAIL)
    if configurations and others:
        # Configurations are not retried with the others: that would reset a caBundle that has just been injected.
        yield from (define_objects(objects), sh(t"if ! {apply} >/dev/null 2>&1; then"))
        yield from (define_objects(configurations), retry, define_objects(others), retry, sh(t"fi"))
    elif objects:
        yield from (define_objects(objects), retry)


def await_webhooks(objects: Sequence[Object], manager: str) -> Iterator[Script]:
    """Shell that waits until a dry run of the objects reaches all their webhooks. It never fails.

    For Helm, which cannot simply be retried: a second attempt is an upgrade, and skips the hooks of the installation.
    """
    if objects:
        yield define_objects(objects)
        dry_run = sh(t"objects | {apply_command('-', manager)} --dry-run=server")
        yield _retry(dry_run, sh(t"break"))
