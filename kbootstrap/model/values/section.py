"""The base model of inventory sections and playbook parts."""

from typing import Annotated, Any, Literal, get_args

from pydantic import (
    AfterValidator,
    AliasChoices,
    BaseModel,
    BeforeValidator,
    ConfigDict,
    GetCoreSchemaHandler,
    GetPydanticSchema,
    ValidationInfo,
    field_validator,
    model_validator,
)
from pydantic_core import CoreSchema

from kbootstrap.model.values.units import unit_of


class Section(BaseModel):
    """An immutable part of a file. Unknown keys are rejected; an empty section uses all defaults."""

    model_config = ConfigDict(extra="forbid", frozen=True, allow_inf_nan=False, defer_build=True)

    @model_validator(mode="before")
    @classmethod
    def _accept_null(cls, written: object) -> object:
        return {} if written is None else written

    @model_validator(mode="before")
    @classmethod
    def _reject_both_names(cls, written: object) -> object:
        """Reject a renamed key, declared with `AliasChoices(new, old)`, that is set under both names."""
        for names in (field.validation_alias for field in cls.model_fields.values()):
            if isinstance(names, AliasChoices) and isinstance(written, dict) and {*names.choices} <= {*written}:
                new, old = names.choices
                raise ValueError(f"{old} is the former name of {new}, and both are set: keep only {new}")
        return written

    @field_validator("*", mode="before")
    @classmethod
    def _accept_units(cls, written: object, info: ValidationInfo) -> object:
        unit = unit_of(info.field_name) if isinstance(written, str) else None
        return unit.convert(str(written)) if unit else written

    @field_validator("*")
    @classmethod
    def _limit_durations(cls, value: object, info: ValidationInfo) -> object:
        unit = unit_of(info.field_name)
        return min(value, unit.limit) if unit and unit.limit and isinstance(value, int | float) else value


def renamed_value(old: str, new: str) -> GetPydanticSchema:
    """Return the annotation for a Literal whose value `old` is now written as `new`.

    Both are accepted; the schema and errors show `new`. The model holds `old`, which users' templates may compare with.
    """

    def build(choices: object, handler: GetCoreSchemaHandler) -> CoreSchema:
        literal: Any = Literal
        shown = literal[tuple(new if choice == old else choice for choice in get_args(choices))]
        accept = BeforeValidator(lambda value: new if value == old else value)
        store = AfterValidator(lambda value: old if value == new else value)
        return handler.generate_schema(Annotated[shown, accept, store])

    return GetPydanticSchema(build)
