"""Fetches jars with their runtime dependencies, and lists an artifact's releases.

Maven does all the resolving and downloading. It never executes an artifact: its only plug-in that runs is `_COPY`.
"""

from __future__ import annotations

import contextlib
import functools
import re
import secrets
import tempfile
from collections.abc import Sequence
from pathlib import Path

from onethrone.harness.systems.packages.program_cache import (
    Contents,
    ProgramTree,
    UnavailableProgram,
    cached,
    digest,
    no_such_release,
    version_key,
)
from onethrone.harness.util.terminal import progress
from onethrone.plugins.maven import mvn
from onethrone.plugins.maven.coordinates import VERSION, Artifact

LIST_DEADLINE_S = 120
_COPY = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies"
_PRE_RELEASE = re.compile(r"[\d.-](alpha|beta|rc|cr|m|ea|pre|preview)[\d.-]*$", re.IGNORECASE)
_NOT_FOUND = re.compile(r"Could not find artifact|was not found in")
_TRANSFER_ERROR = re.compile(r"\.error=(.+)")


def fetched(artifacts: Sequence[Artifact]) -> contextlib.AbstractContextManager[ProgramTree]:
    """Returns a context manager that fetches the jars unless they are cached, and keeps them cached during the block.

    The tree has the version of the first artifact. Raises UsageError, which is an UnavailableProgram if another release
    may work.
    """
    return cached(artifacts[0].name, ["maven", *map(str, artifacts)], functools.partial(_install, artifacts))


def list_releases(artifact: Artifact) -> tuple[str, ...]:
    """Returns an artifact's releases, oldest first and without pre-releases. Raises UsageError."""
    versions = {version for version in _versions(artifact) if VERSION.fullmatch(version)}
    return tuple(sorted((version for version in versions if not _PRE_RELEASE.search(version)), key=version_key))


def _versions(artifact: Artifact) -> list[str]:
    """Returns every version that the user's repositories list for an artifact. Raises UsageError.

    Maven has no command for this. But to resolve a range, it saves each repository's list in its local repository. The
    range of a parent POM needs no Maven plug-in, so an empty local repository will do. Maven would obey such a parent,
    so the range is random, and no published version can be in it.
    """
    unused = f"0.0.0.{secrets.randbits(128)}"
    parent = f"<parent>{_xml(artifact._replace(version=f'[{unused}.1,{unused}.2]'))}<relativePath/></parent>"
    display_name = f"the list of releases of {artifact.project}"
    reason = ""
    with tempfile.TemporaryDirectory(prefix="onethrone-maven-") as scratch:
        repository = Path(scratch, "repository")
        arguments = ["validate", f"-Dmaven.repo.local={repository}"]
        try:
            mvn.run(Path(scratch, "project"), parent, *arguments, display_name=display_name, deadline_s=LIST_DEADLINE_S)
        except mvn.BuildFailed as error:
            reason = str(error)
        lists, statuses = _read_all(repository, "maven-metadata-*.xml"), _read_all(repository, "resolver-status.*")
    if versions := re.findall(r"<version>\s*([^<\s]+)\s*</version>", lists):
        return versions
    if transfer_error := _TRANSFER_ERROR.search(statuses):
        reason = transfer_error[1].replace("\\", "")[: mvn.REASON_MAX]
    elif statuses:  # every repository answered that it has no such list
        raise UnavailableProgram(
            f"Maven finds no artifact {artifact.project}",
            remedy="Check its spelling. If it is not on Maven Central, add its repository to ~/.m2/settings.xml.",
        )
    raise UnavailableProgram(f"Maven cannot fetch {display_name}: {reason}", remedy=mvn.REACH_REMEDY)


def _read_all(folder: Path, pattern: str) -> str:
    """Returns the text of all files below `folder` whose names match."""
    return "\n".join(path.read_text(encoding="utf-8", errors="replace") for path in folder.rglob(pattern))


def _xml(artifact: Artifact) -> str:
    return (
        f"<groupId>{artifact.group}</groupId><artifactId>{artifact.name}</artifactId>"
        f"<version>{artifact.version}</version>"
    )


def _install(artifacts: Sequence[Artifact], folder: Path) -> Contents:
    """Puts the jars of the artifacts and of their runtime dependencies directly into `folder`."""
    main = artifacts[0]._replace(version=artifacts[0].version or _newest(artifacts[0]))
    artifacts = [main, *artifacts[1:]]
    progress.current().announce(f"downloading {main} with Maven")
    project = folder.with_name("project")
    body = "".join(f"<dependency>{_xml(artifact)}</dependency>" for artifact in artifacts)
    # Only the layout of a repository shows each jar's group and version.
    options = ["-DincludeScope=runtime", "-Dmdep.useRepositoryLayout=true", f"-DoutputDirectory={project / 'jars'}"]
    try:
        mvn.run(project, f"<dependencies>{body}</dependencies>", _COPY, *options, display_name=str(main))
    except mvn.BuildFailed as error:
        raise _explain(artifacts, str(error)) from None
    packages = _flatten(project / "jars", folder)
    return Contents(main.version, digest(folder, folder.iterdir()), packages=packages)


def _newest(artifact: Artifact) -> str:
    """Returns an artifact's newest release. Raises UsageError."""
    if releases := list_releases(artifact):
        return releases[-1]
    raise UnavailableProgram(f"{artifact.project} has only pre-releases", remedy="Choose one with `version`.")


def _explain(artifacts: Sequence[Artifact], reason: str) -> UnavailableProgram:
    """Returns the error for a download that failed with the message `reason`. Raises one for an unknown artifact."""
    message = f"Maven cannot fetch {artifacts[0]}: {reason}"
    if not _NOT_FOUND.search(reason):
        return UnavailableProgram(message, remedy=mvn.REACH_REMEDY)
    for artifact in artifacts:
        if f"{artifact.project}:jar:{artifact.version}" in reason:
            released = list_releases(artifact)
            if released and artifact.version not in released:
                return no_such_release(artifact.project, artifact.version, "Maven", released)
    return UnavailableProgram(message, remedy="Try another release, or add a repository to ~/.m2/settings.xml.")


def _flatten(repository: Path, folder: Path) -> tuple[str, ...]:
    """Moves a repository's jars into the new `folder`, and returns their releases as GROUP:ARTIFACT==VERSION."""
    folder.mkdir()
    packages = set()
    for jar in sorted(repository.rglob("*.jar")):
        *group, name, version, _ = jar.relative_to(repository).parts
        packages.add(f"{'.'.join(group)}:{name}=={version}")
        target = folder / jar.name
        if target.exists():  # two groups use the same artifact name
            target = folder / ".".join([*group, jar.name])
        jar.rename(target)
    return tuple(sorted(packages))
