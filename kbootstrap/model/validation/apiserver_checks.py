"""Checks of the apiserver's authentication and admission settings, and of the files that flags name."""

from collections.abc import Iterator
from itertools import permutations
from pathlib import PurePosixPath

from kbootstrap.errors import Problem
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.authentication import MAX_ISSUERS
from kbootstrap.model.sections.flag_files import FILES, SECTIONS, files_directory

_UNVERSIONED = ("ImagePolicyWebhook", "PodNodeSelector", "PodSecurity")
"""The admission plugins whose configuration needs no `apiVersion` and `kind`. kbootstrap adds those of PodSecurity."""
_NEEDS_CONFIGURATION = {"EventRateLimit": "limits", "ImagePolicyWebhook": "imagePolicy"}


def check_issuers(cluster: Cluster) -> Iterator[Problem]:
    """Check that each OIDC issuer has a URL of its own, and warn if one can claim the names of another."""
    settings = cluster.settings.authentication
    if len(settings.issuers) > MAX_ISSUERS:
        yield Problem.at(("authentication", "issuers"), f"kube-apiserver accepts at most {MAX_ISSUERS} issuers")
    owners = dict.fromkeys(cluster.token_issuers, "the cluster's service accounts")
    for name, issuer in settings.issuers.items():
        if issuer.url in owners:
            hint = "each issuer is listed once; put further clients into its `audiences`"
            yield Problem.at(
                ("authentication", "issuers", name, "url"), f"this is the issuer of {owners[issuer.url]}", hint
            )
        owners.setdefault(issuer.url, name)
    for key in ("username_prefix", "groups_prefix"):
        for name, other in permutations(settings.issuers, 2):
            if settings.prefix(other, key).startswith(settings.prefix(name, key)):
                message = f"with this prefix, {name} can claim the names of {other}"
                yield Problem.at(
                    ("authentication", "issuers", name, key), message, "use distinct prefixes", warning=True
                )


def check_claims(cluster: Cluster) -> Iterator[Problem]:
    """Warn about prefixes and required claims that mean something else than they appear to."""
    for name, issuer in cluster.settings.authentication.issuers.items():
        where = ("authentication", "issuers", name)
        for key in ("username_prefix", "groups_prefix"):
            # Not read as "no prefix", as --oidc-username-prefix does: existing users would get other people's names.
            if getattr(issuer, key) == "-":
                yield Problem.at(
                    (*where, key), "every name will begin with '-'", "for no prefix, write ''", warning=True
                )
        if issuer.groups_claim in issuer.required_claims:
            message = "this claim is usually a list, which never matches: nobody could log in"
            hint = "remove it, and grant the group its permissions in `admins` or `tenants`"
            yield Problem.at((*where, "required_claims", issuer.groups_claim), message, hint, warning=True)


def check_admins(cluster: Cluster) -> Iterator[Problem]:
    """Warn about administrators' groups that no issuer can supply."""
    settings = cluster.settings.authentication
    prefixes = tuple(settings.prefix(name, "groups_prefix") for name in settings.issuers)
    for index, group in enumerate(settings.admins):
        if prefixes and not group.startswith(prefixes):
            message, hint = "no issuer's groups have this prefix", f"write {prefixes[0]}{group}"
            yield Problem.at(("authentication", "admins", index), message, hint, warning=True)


def check_overrides(cluster: Cluster) -> Iterator[Problem]:
    """Check that no flag in `extra_args` silently disables an authentication, audit or admission key that is set."""
    settings = cluster.settings.kube_apiserver
    has_configuration = any(settings.admission_plugins.values())
    keys = (
        ("authentication-config", "authentication.issuers", cluster.settings.authentication.issuers),
        ("audit-policy-file", "kube_apiserver.audit_policy", settings.audit_policy),
        ("admission-control-config-file", "kube_apiserver.pod_security", settings.pod_security != "privileged"),
        ("admission-control-config-file", "kube_apiserver.admission_plugins", has_configuration),
        ("enable-admission-plugins", "kube_apiserver.admission_plugins", settings.admission_plugins),
    )
    needed = {*settings.admission_plugins, *(() if settings.pod_security == "privileged" else ("PodSecurity",))}
    for name, value in settings.extra_args.items():
        where, written = ("kube_apiserver", "extra_args", name), name.replace("_", "-")
        for flag, key, is_set in keys:
            if is_set and flag == written:
                yield Problem.at(where, f"this overrides {key}", "remove one of the two")
        if written == "disable-admission-plugins" and (both := sorted(needed.intersection(value.split(",")))):
            yield Problem.at(where, f"the inventory also configures {', '.join(both)}", "remove it in one place")


def check_admission_plugins(cluster: Cluster) -> Iterator[Problem]:
    """Check that each admission plugin has the outline of the configuration that it needs to start."""
    for name, configuration in cluster.settings.kube_apiserver.admission_plugins.items():
        needed = [_NEEDS_CONFIGURATION[name]] if name in _NEEDS_CONFIGURATION else []
        needed += ["apiVersion", "kind"] if (configuration or needed) and name not in _UNVERSIONED else []
        if missing := [key for key in needed if not (configuration or {}).get(key)]:
            message = f"kube-apiserver does not start without {', '.join(missing)} in this plugin's configuration"
            yield Problem.at(
                ("kube_apiserver", "admission_plugins", name), message, "see `kbootstrap manual hardening`"
            )


def check_flag_files(cluster: Cluster) -> Iterator[Problem]:
    """Check that a flag that names one of the inventory's files on the hosts names one of its own daemon."""
    for section in SECTIONS:
        daemon, directory = getattr(cluster.settings, section), files_directory(section)
        installed = {directory / name for name in daemon.all_files}
        for name in sorted(daemon.files.keys() & daemon.secret_files.keys()):  # from different groups
            yield Problem.at((section, "files", name), f"{name} is in both files and secret_files", "keep one")
        for flag, value in daemon.extra_args.items():
            for path in (PurePosixPath(part.partition(":")[0]) for part in value.split(",")):
                if path.is_relative_to(FILES) and path not in {*installed, *([directory] if installed else [])}:
                    hint = f"name {directory / path.name} here, and list {path.name} in {section}.files"
                    yield Problem.at((section, "extra_args", flag), f"{path} is not one of this daemon's files", hint)
