"""Downloads Go modules and generates a wrapper module that builds their commands.

`go install module/command@version` fails for modules with `replace` lines, such as Kubernetes'.
"""

import json
import os
import re
import shutil
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from tenacity import retry, retry_if_exception, stop_after_attempt, wait_exponential

from kbootstrap.artifacts.go.toolchain import find_go
from kbootstrap.artifacts.process import run_tool
from kbootstrap.errors import ArtifactError

_MINIMUM_GO = "1.21.0"
"""The minimum Go for reading modules: the first that understands toolchain lines in go.mod."""
_NEWER_GO = re.compile(r"requires go \S+ ([\d.]+)")
"""Go refuses even to download a module that requires a later version of Go."""
_TRANSIENT = re.compile(r"(handshake|i/o) timeout|connection reset|unexpected EOF|stream error|: 50[234] ")
"""Network errors that may pass. Go does not retry a download, and a build needs hundreds."""
_UNPUBLISHED = "v0.0.0"
"""The version that Kubernetes requires of its staging modules; they are published as v0.MINOR.PATCH."""


def _is_transient(error: BaseException) -> bool:
    return isinstance(error, ArtifactError) and bool(_TRANSIENT.search(error.output or ""))


@dataclass(frozen=True, slots=True)
class GoCommand:
    """A `go` command with a fixed directory and environment; `deadline` is the timeout of each run, in seconds."""

    go: Path
    directory: Path
    environment: Mapping[str, str]
    deadline: float
    subject: str
    hint: str | None = None

    @retry(retry=retry_if_exception(_is_transient), stop=stop_after_attempt(4), wait=wait_exponential(2), reraise=True)
    def run(self, *argv: str, on_line: Callable[[str], None] = lambda _line: None) -> str:
        """Standard output of `go ARGV`; `on_line` gets each line of standard error. Raises ArtifactError."""
        return run_tool(
            [self.go, *argv],
            self.directory,
            self.environment,
            self.deadline,
            subject=self.subject,
            on_line=on_line,
            hint=self.hint,
            errors_on_stdout="-json" in argv,
        )


@dataclass(frozen=True, slots=True)
class Replacement:
    """A replace directive in a go.mod; without a version, `target` is a directory inside the module."""

    path: str
    target: str
    version: str | None


@dataclass(frozen=True, slots=True)
class GoModule:
    """A module in Go's module cache, with the contents of its go.mod; versions have a leading `v`."""

    path: str
    version: str
    directory: Path
    go: str
    requires: Mapping[str, str]
    replaces: tuple[Replacement, ...]


def go_environment(**more: str) -> dict[str, str]:
    """The user's environment, including caches and proxy, without settings that change module resolution."""
    own = {name: value for name, value in os.environ.items() if name != "GOROOT"}
    return {**own, "GOFLAGS": "-mod=mod", "GOTOOLCHAIN": "local", "GOWORK": "off", **more}


def fetch_module(module: str, version: str, work: Path, deadline: float, environment: Mapping[str, str]) -> GoModule:
    """Download a module (`version` without its `v`) into Go's module cache and read its go.mod."""
    (work / "go.mod").write_text("module kbootstrap.build/fetch\n")
    go = GoCommand(
        find_go(_MINIMUM_GO).path,
        work,
        go_environment(**environment),
        deadline,
        subject=f"{module} v{version}",
        hint="the module could not be downloaded: check `go env GOPROXY GOSUMDB`, or try another version or source",
    )
    download = ("mod", "download", "-json", f"{module}@v{version}")
    try:
        downloaded = json.loads(go.run(*download))
    except ArtifactError as error:
        if not (required := _NEWER_GO.search(error.output or "")):
            raise
        go = replace(go, go=find_go(required[1]).path)
        downloaded = json.loads(go.run(*download))
    go_mod = json.loads(go.run("mod", "edit", "-json", downloaded["GoMod"]))
    return GoModule(
        path=module,
        version=f"v{version}",
        directory=Path(downloaded["Dir"]),
        go=go_mod["Go"],
        requires={line["Path"]: line["Version"] for line in go_mod.get("Require") or ()},
        replaces=tuple(
            Replacement(line["Old"]["Path"], line["New"]["Path"], line["New"].get("Version"))
            for line in go_mod.get("Replace") or ()
        ),
    )


def wrapper_go_mod(module: GoModule, also: tuple[str, ...] = ()) -> str:
    """The go.mod of a wrapper module that requires `module` and resolves its dependencies the same way.

    Go honors only the main module's replace directives, so they are repeated here. A directive that points to a
    directory inside the module uses the published module of that path instead.
    """
    lines = ["module kbootstrap.build/wrapper", f"go {module.go}"]
    lines += [f"require {path} {module.version}" for path in (module.path, *also)]
    for line in module.replaces:
        if line.version is not None:
            lines.append(f"replace {line.path} => {line.target} {line.version}")
        elif module.requires.get(line.path) == _UNPUBLISHED:
            lines.append(f"replace {line.path} => {line.path} v0.{module.version.split('.', 1)[1]}")
    return "\n".join(lines) + "\n"


def copy_patched(module: GoModule, target: Path, dropped: tuple[str, ...], missing: Mapping[str, str]) -> None:
    """Copy a module's source, remove the `dropped` directories and their imports, and add the `missing` files."""
    shutil.copytree(module.directory, target, copy_function=shutil.copyfile)
    for path in (target, *target.rglob("*")):
        if path.is_dir():
            path.chmod(0o755)
    for name, text in missing.items():
        (target / name).parent.mkdir(parents=True, exist_ok=True)
        (target / name).write_text(text, encoding="utf-8")
    if not dropped:
        return
    for directory in dropped:
        shutil.rmtree(target / directory)
    imports = re.compile(
        "|".join(
            rf'^\s*(import\s+)?(\w+\s+)?"{re.escape(f"{module.path}/{directory}")}"\s*?\n' for directory in dropped
        ),
        re.MULTILINE,
    )
    for source in target.rglob("*.go"):
        text = source.read_text(encoding="utf-8")
        if (changed := imports.sub("", text)) != text:
            source.write_text(changed, encoding="utf-8")
