"""The renderer of shell code, against a real shell."""

import ast
import subprocess
from pathlib import Path, PurePosixPath
from string.templatelib import Interpolation, Template

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import kbootstrap
from kbootstrap.shell import Script, heredoc, joined, quote, sh

TEXTS = st.text("a1 \t\n\\'\"`$(){}[]*?!#~;&|<>=%-é", max_size=12)
FORMS = (
    "show @",
    "show '@'",
    'show "@"',
    "show \"$(printf %s @)\"''",
    "show \"$(printf %s '@')\"",
    'show "$(printf %s "@")"',
    "# it's a comment\nshow @",
    ": <<'END'\nit's \"text\nEND\nshow @",
    ": $((1 << 2)) ${PATH#*:} $# \\' '\\' \"'\"; show @",
    "case x in x) show @ ;; esac",
    "(show @)",
)
"""Scripts that show the value at `@`."""


def output(script: Script) -> list[str]:
    done = subprocess.run(
        ["sh"], input=f"show() {{ printf '%s\\0' \"$@\"; }}\n{script}".encode(), capture_output=True, check=False
    )
    assert (done.returncode, done.stderr) == (0, b"")
    return done.stdout.decode().split("\0")[:-1]


def filled(form: str, value: object) -> Script:
    before, after = form.split("@")
    return sh(Template(before, Interpolation(value), after))


@settings(max_examples=60, deadline=None, derandomize=True)
@given(TEXTS, st.lists(TEXTS, min_size=1, max_size=3))
def test_the_shell_gets_each_value_as_it_is(text, words):
    text += "."  # command substitution drops final newlines
    inner = sh(t"printf '%s\\0' {text}")
    scripts = (*(filled(form, text) for form in FORMS), sh(t"sh -c {quote(inner)}; sh -c '{inner}'; show {words}"))
    assert output(joined(scripts)) == [text] * (len(FORMS) + 2) + words


def test_only_a_script_is_code():
    code, path = sh(t"a | b"), PurePosixPath("/my disk")
    assert (
        sh(t"{code}; {f'{code}'} {[code]} {path}/* {0o644:04o} {''}{()}")
        == "a | b; 'a | b' 'a | b' '/my disk'/* 0644 ''"
    )
    assert (type(code + code), type(code + "; c")) == (Script, str)


@pytest.mark.parametrize("form", ["# @", "cat <<END\n@\nEND", "$((@))", "${a:-@}", "`echo @`", "$@", '"\\@"'])
def test_a_value_that_cannot_be_quoted_is_refused(form):
    assert filled(form, 1) == form.replace("@", "1")
    with pytest.raises(ValueError, match="needs quoting"):
        filled(form, "a\n$(b)")


def test_a_here_document_cannot_be_ended_by_its_text():
    assert output(sh(t'show "$(cat {heredoc("END", "$a `b`\n")}\n)"')) == ["$a `b`"]
    with pytest.raises(ValueError, match="contains that line"):
        heredoc("END", "a\nEND\nb\n")


def test_a_template_must_close_its_quotes():
    with pytest.raises(ValueError, match="does not close"):
        sh(t"awk '{1}")


@pytest.mark.slow
def test_every_template_of_the_package_can_be_rendered():
    texts = (path.read_text() for path in Path(kbootstrap.__file__).parent.rglob("*.py"))
    nodes = (node for text in texts if "sh(" in text for node in ast.walk(ast.parse(text)))
    templates = [node.values for node in nodes if isinstance(node, ast.TemplateStr)]
    for parts in templates:
        sh(Template(*(part.value if isinstance(part, ast.Constant) else Interpolation(1) for part in parts)))
    assert len(templates) > 1000
