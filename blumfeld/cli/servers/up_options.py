"""The parsed options of `blumfeld up`."""

from typing import NamedTuple


class UpOptions(NamedTuple):
    """The value of each option of `blumfeld up`, under its parameter name. None means not given."""

    brokers: int | None
    port: int | None
    ports: tuple[int, ...]
    node_ids: tuple[int, ...]
    data: str | None
    node: int | None
    metrics_port: str | None
    control_port: int | None
    as_version: str | None
    profile: str | None
    config_file: str | None
    settings: tuple[str, ...]
    unset: tuple[str, ...]
    no_config: bool
    detach: bool
    ready_file: str | None
    users: tuple[str, ...]
    sasl: str | None
    tls: bool
    oauth: bool
    acls: tuple[str, ...]
    seed_file: str | None
    console_at: str | None
    registry_at: str | None
    restart: bool
    grow: bool
    detached_log: str | None
    default_profile: str | None
    plan_file: str | None
    free_registry_port: bool
    shared_variables: bool
    inspection_port: bool
    stop_with_stdin: bool
    own_foreground: bool
    is_clone: bool = False
    """Whether `blumfeld clone` has written `seed_file` for this start."""

    @property
    def is_recorded(self) -> bool:
        """Whether this process keeps a record. A child of a supervisor, pytest, `run` or `crash-test` has none."""
        if self.plan_file is not None or self.stop_with_stdin:
            return False
        from blumfeld.launch.running.records import IS_SUPPORTED

        return IS_SUPPORTED

    def make_temp_dir(self) -> str:
        """Create a private directory for files that this process needs as long as it runs. Raises OSError."""
        if self.is_recorded:
            from blumfeld.launch.running.cleanup import recorded_temp_directory

            return recorded_temp_directory()
        from blumfeld.node.private_files import temporary_directory

        return temporary_directory()
