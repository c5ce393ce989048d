"""MkDocs hooks that let the same Markdown work in the repository and on the site.

Pages link to files outside of docs/, such as ../SECURITY.md and ../tests/findings/backoff.json.  The site gets a copy
of each such file, at its path in the repository, and the links are changed to match.
"""

from __future__ import annotations

import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files, InclusionLevel
from mkdocs.structure.pages import Page

ROOT = Path(__file__).parents[1]
LINK = re.compile(r"\]\(([\w./-]+)")
EXAMPLES = re.compile(r"<p>\x08?\s*(Examples?:\n.*?)</p>", re.DOTALL)
HELP = """
::: mkdocs-click
    :module: onethrone.harness.cli.commands
    :command: onethrone
    :depth: 1
"""


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Add every file outside of docs/ that a page links to, directly or through another such file."""
    pages = sorted(ROOT.glob("docs/**/*.md"))
    for page in pages:
        for link in LINK.findall(page.read_text(encoding="utf-8")):
            target = (page.parent / link).resolve()
            name = target.relative_to(ROOT).as_posix()
            if target.is_file() and not name.startswith("docs/") and name not in files.src_uris:
                files.append(
                    File.generated(config, name, abs_src_path=str(target), inclusion=InclusionLevel.NOT_IN_NAV)
                )
                pages += [target] if target.suffix == ".md" else []
    return files


def on_page_markdown(markdown: str, page: Page, **_: object) -> str:
    """On the site, docs/ and the top of the repository are one folder, and commands.md has every command's help."""
    markdown += HELP if page.file.src_uri == "commands.md" else ""
    to_docs = "../" * page.file.src_uri.count("/")
    return markdown.replace(f"]({to_docs}../", f"]({to_docs}").replace(f"]({to_docs}docs/", f"]({to_docs}")


def on_page_content(html: str, page: Page, **_: object) -> str:
    """Show the examples in a command's help as code; mkdocs-click would run their lines together."""
    if page.file.src_uri != "commands.md":
        return html
    return EXAMPLES.sub(lambda match: f"<pre><code>{match[1]}</code></pre>", html)
