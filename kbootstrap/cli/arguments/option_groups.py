"""Shared option groups: the fields of a dataclass become options of each command that takes it."""

from collections.abc import Callable
from dataclasses import fields, is_dataclass
from functools import wraps
from inspect import Parameter, signature
from typing import Any, get_type_hints


def expand_options[R](command: Callable[..., R]) -> Callable[..., R]:
    """Wrap a command for Typer, replacing its dataclass parameter with the dataclass's fields.

    Each field must have the annotation and default of a Typer option.
    """
    command_hints = get_type_hints(command, include_extras=True)
    name, group = next(
        (name, hint) for name, hint in command_hints.items() if isinstance(hint, type) and is_dataclass(hint)
    )
    own = [parameter for parameter in signature(command).parameters.values() if parameter.name != name]
    hints = get_type_hints(group, include_extras=True)
    shared = [
        Parameter(field.name, Parameter.POSITIONAL_OR_KEYWORD, default=field.default, annotation=hints[field.name])
        for field in fields(group)
    ]

    @wraps(command)
    def run(**values: Any) -> R:  # noqa: ANN401 - arbitrary option values
        instance = group(**{option.name: values.pop(option.name) for option in shared})
        return command(**values, **{name: instance})

    # Typer reads these; they override what `wraps` copied.
    run.__signature__ = signature(command).replace(parameters=[*own, *shared])  # type: ignore[attr-defined]
    run.__annotations__ = {parameter.name: parameter.annotation for parameter in (*own, *shared)}
    return run
