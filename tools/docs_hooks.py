"""MkDocs hooks that let the same Markdown work in the repository and on the site.

Pages link to files outside of docs/, such as ../SECURITY.md and ../tests/findings/backoff.json.  The site gets a copy
of each such file, at its path in the repository, and the links are changed to match.
"""

from __future__ import annotations

import ast
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files, InclusionLevel
from mkdocs.structure.pages import Page

ROOT = Path(__file__).parents[1]
LINK = re.compile(r"\]\(([\w./-]+)")
EXAMPLES = re.compile(r"<p>\x08?\s*(Examples?:\n.*?)</p>", re.DOTALL)
MODULE_LIST = re.compile(r"(?:^- `[\w.]+`: .+\n)+", re.MULTILINE)
HELP = """
::: mkdocs-click
    :module: onethrone.harness.cli.commands
    :command: onethrone
    :depth: 1
"""


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Adds every file outside of docs/ that a page links to, directly or through another such file."""
    pages = sorted(ROOT.glob("docs/**/*.md"))
    for page in pages:
        for link in LINK.findall(page.read_text(encoding="utf-8")):
            target = (page.parent / link).resolve()
            name = target.relative_to(ROOT).as_posix()
            if target.is_file() and not name.startswith("docs/") and name not in files.src_uris:
                files.append(
                    File.generated(config, name, abs_src_path=str(target), inclusion=InclusionLevel.NOT_IN_NAV)
                )
                if target.suffix == ".md":
                    pages.append(target)  # so that the loop follows its links too
    return files


def on_page_markdown(markdown: str, page: Page, **_: object) -> str:
    """Returns a page with its links adjusted for the site, where docs/ and the repository root are one folder.

    It also appends the help of every command to commands.md, and describes each module in public-modules.md.
    """
    if page.file.src_uri == "commands.md":
        markdown += HELP
    if page.file.src_uri == "public-modules.md":
        markdown = MODULE_LIST.sub(lambda match: _module_table(match[0]), markdown)
    to_docs = "../" * page.file.src_uri.count("/")
    return markdown.replace(f"]({to_docs}../", f"]({to_docs}").replace(f"]({to_docs}docs/", f"]({to_docs}")


def on_page_content(html: str, page: Page, **_: object) -> str:
    """Formats the examples in commands' help as code, because mkdocs-click would join their lines."""
    if page.file.src_uri != "commands.md":
        return html
    return EXAMPLES.sub(lambda match: f"<pre><code>{match[1]}</code></pre>", html)


def _module_table(lines: str) -> str:
    """Turns lines such as "- `package`: `one`, `two`" into a table with the first sentence of each docstring."""
    table = "| Module | Purpose |\n|---|---|\n"
    for line in lines.splitlines():
        package, *modules = re.findall(r"`([\w.]+)`", line)
        for module in modules:
            name = f"{package}.{module}"
            path = ROOT / "onethrone" / name.removeprefix("onethrone.").replace(".", "/")
            file = path / "__init__.py" if path.is_dir() else path.with_suffix(".py")
            docstring = ast.get_docstring(ast.parse(file.read_text(encoding="utf-8"))) or ""
            summary = re.split(r"(?<=\.) |\n", docstring)[0]
            table += f"| `{name}` | {summary} |\n"
    return table
