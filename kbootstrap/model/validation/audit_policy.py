"""Checks of an audit policy file, with the rules by which the apiserver validates it (apis/audit/validation)."""

from collections.abc import Iterator
from typing import Annotated, Any, Literal, Self

import yaml
from pydantic import BaseModel, ConfigDict, Field, StringConstraints, ValidationError, model_validator

from kbootstrap.errors import Problem
from kbootstrap.model.yaml.document import Location

_HINT = "see https://kubernetes.io/docs/tasks/debug/debug-cluster/audit/#audit-policy"

_Names = list[str] | None
_Stages = list[Literal["RequestReceived", "ResponseStarted", "ResponseComplete", "Panic"]] | None
_ApiGroup = Annotated[str, StringConstraints(pattern=r"^(\*?|[a-z0-9]([a-z0-9.-]*[a-z0-9])?)$")]


class _Strict(BaseModel):
    """Rejects unknown keys. The apiserver ignores them, and a rule with a misspelled selector matches everything."""

    model_config = ConfigDict(extra="forbid", strict=True, defer_build=True)


class _Resources(_Strict):
    group: _ApiGroup | None = None
    resources: _Names = None
    names: _Names = Field(None, alias="resourceNames")

    @model_validator(mode="after")
    def _names_need_resources(self) -> Self:
        if self.names and not self.resources:
            raise ValueError("resourceNames needs resources")
        return self


class _Omissions(_Strict):
    stages: _Stages = Field(None, alias="omitStages")
    managed_fields: bool | None = Field(None, alias="omitManagedFields")


class _Rule(_Omissions):
    level: Literal["None", "Metadata", "Request", "RequestResponse"]
    users: _Names = None
    groups: _Names = Field(None, alias="userGroups")
    verbs: _Names = None
    resources: list[_Resources] | None = None
    namespaces: _Names = None
    urls: list[Annotated[str, StringConstraints(pattern=r"^(\*|/[^*]*\*?)$")]] | None = Field(
        None, alias="nonResourceURLs"
    )

    @model_validator(mode="after")
    def _urls_or_resources(self) -> Self:
        if self.urls and (self.resources or self.namespaces):
            raise ValueError("a rule with nonResourceURLs cannot have resources or namespaces")
        return self


class _Policy(_Omissions):
    version: Literal["audit.k8s.io/v1"] = Field(alias="apiVersion")
    kind: Literal["Policy"]
    metadata: dict[str, Any] | None = None
    rules: list[_Rule] = Field(min_length=1)


def check_audit_policy(where: Location, text: bytes) -> Iterator[Problem]:
    """Check for errors with which the apiserver would not start, and for unknown keys."""
    try:
        policy = next(yaml.safe_load_all(text), None)  # the apiserver reads only the first document
    except (yaml.YAMLError, ValueError) as error:
        mark = getattr(error, "problem_mark", None)
        yield Problem.at(where, f"the file is not valid YAML{f' at line {mark.line + 1}' if mark else ''}", _HINT)
        return
    if not isinstance(policy, dict):
        yield Problem.at(where, "the file is not an audit policy", _HINT)
        return
    try:
        _Policy.model_validate(policy)
    except ValidationError as error:
        for detail in error.errors():
            message = "unknown key" if detail["type"] == "extra_forbidden" else detail["msg"]
            key = ".".join(map(str, detail["loc"]))
            yield Problem.at(where, f"in the file, {key}: {message.removeprefix('Value error, ')}", _HINT)
