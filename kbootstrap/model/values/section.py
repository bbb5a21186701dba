"""The base model of inventory sections and playbook parts."""

from pydantic import (
    AliasChoices,
    BaseModel,
    BeforeValidator,
    ConfigDict,
    ValidationInfo,
    field_validator,
    model_validator,
)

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


def renamed_value(old: str, new: str) -> BeforeValidator:
    """Return the annotation for a value that earlier inventories, as in backups, spell `old`."""
    return BeforeValidator(lambda value: new if value == old else value)
