"""The scripts that the plug-ins add to a report, which must follow the same rules as the core's."""

from pathlib import Path

LAYERS = {
    path.name: path.read_text() for path in sorted(Path(__file__).parents[2].glob("plugins/*/report/static/*.js"))
}
