"""Bundles JavaScript modules into one script, because a page opened from a file is not allowed to load modules.

    formatting.js    export const timestamp = (us) => `${us} µs`;
    axis.js     import { timestamp } from './formatting.js';
                export const label = () => timestamp(3);

    bundle      const formatting_js = (function formatting_js() {
                const timestamp = (us) => `${us} µs`;
                return { timestamp };
                })();
                const axis_js = (function axis_js() {
                const { timestamp } = formatting_js;
                const label = () => timestamp(3);
                return { label };
                })();

Each module becomes a function, so that it sees only its own names and its imports, just like a real module. The
function is named after the module and its code is unchanged, so that stack traces are readable. Only block comments
at the start of a line are removed, to keep reports small.

This is not a JavaScript parser. It reads the lines that begin with `import` or `export`, in two forms:

    import { a, b } from './module.js';          on one line or on several
    export const a = …                           or function, async function, class: one name per declaration

It rejects every other form. That includes `export let`, because an importer would not see later assignments.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

_IMPORT = re.compile(r"^import \{([^{}]*)\} from '\./([\w-]+\.js)';$", re.MULTILINE)
_EXPORT = re.compile(r"^export (?=(?:const|function|async function|class) (\w+)\b)", re.MULTILINE)
_COMMENT = re.compile(r"^/\*.*?\*/\n", re.MULTILINE | re.DOTALL)
_EITHER = re.compile(r"^(?:import|export)\b.*", re.MULTILINE)
_NAME = re.compile(r"[A-Za-z_]\w*")


class BundleError(ValueError):
    """The modules cannot be bundled. The message names the module and the line."""


def bundle(sources: Mapping[str, str], *entries: str) -> str:
    """Returns one script that contains the `entries` and all that they import, each after its dependencies.

    `sources` maps a module's name, such as `formatting.js`, to its text. Modules that nothing imports are left out.

    Raises BundleError when modules import each other in a cycle, a module or a name that is imported does not exist, a
    name is exported or imported twice, or an import or export has a form that is not understood.
    """
    modules: dict[str, _Module] = {}
    for entry in entries:
        _add_module(sources, entry, (), modules)
    parts = ["'use strict';\n(() => {\n", *(module.wrapped() for module in modules.values()), "})();\n"]
    return "".join(parts)


class _Module:
    """A parsed module: its text, its exports and its imports. Raises BundleError for an unsupported form."""

    def __init__(self, name: str, text: str) -> None:
        self.name, self.text = name, text
        self.exports: set[str] = set()
        self.imports: list[tuple[str, list[str], int]] = []
        imported: set[str] = set()
        for match in _EITHER.finditer(text):
            line = text.count("\n", 0, match.start()) + 1
            if module := _IMPORT.match(text, match.start()):
                names = [part for word in module[1].split(",") if (part := word.strip())]
                for symbol in names:
                    if not _NAME.fullmatch(symbol):
                        raise BundleError(f"{name}:{line}: cannot import `{symbol}`: use a plain name, without `as`")
                    if symbol in imported:
                        raise BundleError(f"{name}:{line}: imports `{symbol}` twice")
                    imported.add(symbol)
                self.imports.append((module[2], names, line))
            elif declared := _EXPORT.match(text, match.start()):
                if declared[1] in self.exports:
                    raise BundleError(f"{name}:{line}: exports `{declared[1]}` twice")
                self.exports.add(declared[1])
            else:
                raise BundleError(
                    f"{name}:{line}: cannot bundle `{match[0]}`: "
                    "use `import { a } from './module.js'`, `export const`, `export function` or `export class`"
                )

    def wrapped(self) -> str:
        """Returns the module's code as an immediately invoked function, whose exports go into a constant."""
        body = _COMMENT.sub("", self.text)
        body = _IMPORT.sub(lambda match: f"const {{{match[1]}}} = {_variable(match[2])};", body)
        body = _EXPORT.sub("", body)
        variable = _variable(self.name)
        exports = f"{{ {', '.join(sorted(self.exports))} }}" if self.exports else "{}"
        return f"const {variable} = (function {variable}() {{\n{body.rstrip()}\nreturn {exports};\n}})();\n"


def _add_module(sources: Mapping[str, str], name: str, importers: tuple[str, ...], modules: dict[str, _Module]) -> None:
    """Adds the module `name` to `modules`, after everything that it imports."""
    module = _Module(name, sources[name])
    path = (*importers, name)
    for target, names, line in module.imports:
        if target not in sources:
            raise BundleError(f"{name}:{line}: imports {target}, which does not exist")
        if target in path:
            cycle = " → ".join((*path[path.index(target) :], target))
            raise BundleError(f"{name}:{line}: circular import: {cycle}. Move the shared code to a separate module")
        if target not in modules:
            _add_module(sources, target, path, modules)
        for symbol in names:
            if symbol not in modules[target].exports:
                raise BundleError(f"{name}:{line}: imports `{symbol}` from {target}, which does not export it")
    modules[name] = module


def _variable(name: str) -> str:
    """Returns the JavaScript variable for a module's file name: `axis.js` becomes `axis_js`."""
    return re.sub(r"\W", "_", name)
