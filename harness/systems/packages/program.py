"""Names a program that a server needs, and where it comes from."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, init=False)
class Program:
    """A command or library that a server needs. Give at most one source. Without one, the hosts must have it installed.

    A source is a keyword argument, as in `Program("mongod", conda="mongodb")`. Two sources are built in. `upload` takes
    the absolute path of a file or folder on the controller. `debian` takes a package that the harness never installs,
    but suggests if the program is missing. Plug-ins add the others (`program_sources`).

    Attributes:
        name: The command or Python module that is checked on the hosts. For a program that is not fetched, this may be
            an absolute path.
        version: The release to fetch. If empty, the newest release at the time of the first fetch is used.
        user: The user that runs it.
        is_data: Whether it is only data for the hosts, like the source of a volume. Data is not added to search paths.
        build: The command that builds it. Its source may suggest this command if the program cannot be found.
        origins: Each source that was given, with its value.
    """

    name: str
    version: str
    user: str
    is_data: bool
    build: str
    origins: tuple[tuple[str, str], ...]

    def __init__(
        self,
        name: str,
        *,
        version: str = "",
        user: str = "root",
        is_data: bool = False,
        build: str = "",
        origins: tuple[tuple[str, str], ...] = (),
        **by_source: str,
    ) -> None:
        """Creates a program. The class describes the attributes.

        Args:
            name: The command or Python module.
            version: The release to fetch.
            user: The user that runs it.
            is_data: Whether it is only data.
            build: The command that builds it.
            origins: Sources with their values, as pairs. `dataclasses.replace` passes them in this form.
            by_source: Sources with their values, as keyword arguments.
        """
        given = tuple((source, origin) for source, origin in (dict(origins) | by_source).items() if origin)
        # The class is frozen, so its attributes cannot be assigned.
        vars(self).update(name=name, version=version, user=user, is_data=is_data, build=build, origins=given)

    @property
    def source(self) -> str:
        """The name of its source, or "" if it has none."""
        return self.origins[0][0] if self.origins else ""

    @property
    def origin(self) -> str:
        """What its source knows it by, such as a package's name."""
        return self.origin_in(self.source)

    @property
    def upload(self) -> str:
        """The path that is uploaded, or ""."""
        return self.origin_in("upload")

    @property
    def debian(self) -> str:
        """Its Debian package, or ""."""
        return self.origin_in("debian")

    @property
    def is_fetched(self) -> bool:
        """Whether the harness installs the program on the hosts."""
        return any(source != "debian" for source, _ in self.origins)

    def origin_in(self, source: str) -> str:
        """Looks up the value that was given for a source.

        Args:
            source: The name of a source, such as `upload`.

        Returns:
            The value, or "" if the program does not come from this source.
        """
        return dict(self.origins).get(source, "")
