"""The base model of inventory sections and playbook parts."""

from pydantic import BaseModel, ConfigDict, ValidationInfo, field_validator, model_validator

from kbootstrap.model.values.units import unit_of


class Section(BaseModel):
    """An immutable part of a file. Unknown keys are rejected; an empty section uses all defaults."""

    model_config = ConfigDict(extra="forbid", frozen=True, allow_inf_nan=False)

    @model_validator(mode="before")
    @classmethod
    def _accept_null(cls, written: object) -> object:
        return {} if written is None else written

    @field_validator("*", mode="before")
    @classmethod
    def _accept_units(cls, written: object, info: ValidationInfo) -> object:
        unit = unit_of(info.field_name) if isinstance(written, str) else None
        return unit.convert(str(written)) if unit else written
