"""The entry point that pytest loads. It points pytest to `plugins/pytest`, unless that folder was deleted.

pytest does not start if the module of an entry point is missing, so this module has to be outside that folder.
"""

from pathlib import Path

# Every test suite in the environment pays for this check, and `extension.installed` would import all declarations.
_IS_INSTALLED = (Path(__file__).parent / "plugins/pytest/hooks.py").exists()

pytest_plugins = ["onethrone.plugins.pytest.hooks"] if _IS_INSTALLED else []
