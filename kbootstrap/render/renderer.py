"""Jinja2 templates, each with one typed context. An undefined variable is an error, not an empty string."""

import dataclasses
import hashlib
import json
import shlex
from base64 import b64encode
from functools import cache, partial
from pathlib import Path
from typing import Any

from jinja2 import Environment, FileSystemLoader, StrictUndefined, TemplateError, TemplateSyntaxError, select_autoescape
lazy from _typeshed import DataclassInstance

from kbootstrap.errors import InvalidInput
from kbootstrap.formats import template_path
from kbootstrap.resources import directory


class _Environment(Environment):
    """A Jinja2 environment in which templates can also access attributes by their `formats.TEMPLATE_ALIASES`."""

    def getattr(self, obj: object, attribute: str) -> object:
        for part in template_path(type(obj), attribute):
            obj = super().getitem(obj, int(part)) if part.isdigit() else super().getattr(obj, part)
        return obj

    def getitem(self, obj: object, argument: object) -> object:
        if isinstance(argument, str) and dataclasses.is_dataclass(obj):  # host["name"], map(attribute="name")
            return self.getattr(obj, argument)
        return super().getitem(obj, argument)


@cache
def _environment(templates: Path) -> Environment:
    environment = _Environment(
        loader=FileSystemLoader(templates),
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
        # Escape only the HTML reports; all other templates are configuration files.
        autoescape=select_autoescape(enabled_extensions=("html.j2",), default_for_string=False, default=False),
    )
    environment.filters["json"] = partial(json.dumps, ensure_ascii=False)  # YAML and TOML reject surrogate pairs
    environment.filters["shell"] = lambda value: shlex.quote(str(value))
    environment.filters["base64"] = lambda content: b64encode(content).decode()
    environment.filters["sha256"] = lambda text: hashlib.sha256(text.encode()).hexdigest()
    return environment


def render(template: str, context: DataclassInstance) -> bytes:
    """Render a template (a path under templates/) with the fields of `context`."""
    fields: dict[str, Any] = {field.name: getattr(context, field.name) for field in dataclasses.fields(context)}
    return _environment(directory("templates")).get_template(template).render(fields).encode()


def render_file(template: str, /, **values: object) -> bytes:
    """Render a template (a path under templates/) with these variables."""
    return render_in(directory("templates"), template, **values).encode()


def macros(template: str, /, **values: object) -> object:
    """Return the macros and variables that a template (a path under templates/) defines, given these variables."""
    return _environment(directory("templates")).get_template(template).make_module(values)


def template_names(templates: Path) -> list[str]:
    """List the templates in a directory."""
    return _environment(templates).list_templates(extensions=["j2"])


def render_in(templates: Path, name: str, /, **values: object) -> str:
    """Render a template from the directory `templates` with `values`."""
    return _environment(templates).get_template(name).render(values)


def render_text(template: str, name: str, **values: object) -> bytes:
    """Render a user's template with `values`. Raises InvalidInput with the location of the error."""
    try:
        return _environment(directory("templates")).from_string(template).render(values).encode()
    except TemplateSyntaxError as error:
        raise InvalidInput(f"cannot parse the template {name}, line {error.lineno}: {error.message}") from error
    except TemplateError as error:
        raise InvalidInput(f"cannot render the template {name}: {error.message}") from error
