"""Java system properties in `KAFKA_OPTS` and similar variables, and the JAAS file that one of them names.

With `KAFKA_OPTS=-Djava.security.auth.login.config=/etc/kafka/jaas.conf`, the file's section `KafkaServer` supplies the
`sasl.jaas.config` of all listeners, and the section `<listener>.KafkaServer` supplies it for one listener. The broker
property `listener.name.<listener>.<mechanism>.sasl.jaas.config` takes precedence over both sections.
"""

from __future__ import annotations

import os
import re
from typing import TYPE_CHECKING, Final

from blumfeld.config.kafka_config import Layer
from blumfeld.config.values import HIDDEN, ConfigError
from blumfeld.config.variables import JAVA_OPTIONS
from blumfeld.env.key_files import file_url_path
from blumfeld.launch.container.mounted import bitnami_file, copied_path
from blumfeld.launch.text_files import read_text_file

if TYPE_CHECKING:
    from collections.abc import Mapping

SECTION: Final = "KafkaServer"
JAAS_FILE: Final = "java.security.auth.login.config"
_REFERENCE: Final = r"\$\{([^{}]+)\}"
_PROPERTY_NAME: Final = r"[A-Za-z][A-Za-z0-9]*(?:[._-][A-Za-z0-9]+)+"
"""The pattern of a system property name: words with separators, such as `sam.password` or `SAM_PASSWORD`."""
_DEFINITION: Final = r"""(["'])-D([^\s=]+)=(.*?)\1|(?<!\S)-D([^\s=]+)=(?:(=?)(["'])(.*?)\6(?!\S)|(\S*))"""


def system_properties(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the `-Dname=value` options that a Java broker would get. The last definition of a name wins."""
    properties = {}
    for variable in JAVA_OPTIONS:
        for match in re.finditer(_DEFINITION, environment.get(variable, "")):
            if match[1]:
                properties[match[2]] = match[3]
            else:
                properties[match[4]] = match[5] + match[7] if match[6] else match[8]
    return properties


def jaas_file(environment: Mapping[str, str]) -> str | None:
    """Return the path of the JAAS file that the Java options name, if any."""
    named = system_properties(environment).get(JAAS_FILE, "").removeprefix("=")
    return copied_path(file_url_path(named) or named, environment) or None


def jaas_sections(path: str, section: str, environment: Mapping[str, str]) -> dict[str, str]:
    """Read the sections called `section` or `<prefix>.<section>` from a JAAS file.

    As in Java, `${name}` in an option stands for a system property.

    Returns:
        A mapping from each section's full name to its login modules, formatted as a `sasl.jaas.config` value.

    Raises:
        OSError: The file cannot be read.
        JaasError: The file has a syntax error.
        ConfigError: A system property is not defined, or is empty.
    """
    from blumfeld.security.sasl.jaas import format_login_module, parse_jaas_file

    defined = {"/": os.sep, "user.home": os.path.expanduser("~"), **system_properties(environment)}
    return {
        name: " ".join(
            format_login_module(
                module.name, [(key, _expand(key, text, defined, path)) for key, text in module.options.items()]
            )
            for module in modules
        )
        for name, modules in parse_jaas_file(read_text_file(path)).items()
        if name.rpartition(".")[2] == section
    }


def _expand(option: str, value: str, defined: Mapping[str, str], path: str) -> str:
    """Replace each `${name}` in a JAAS option value with that Java system property.

    Raise ConfigError if the system property is undefined. As an exception, an undefined `${name}` is kept as literal
    text if it looks like part of a randomly generated password, such as `a${b}c`.
    """
    has_own_text = bool(re.sub(_REFERENCE, "", value))

    def replace(match: re.Match[str]) -> str:
        name = match[1]
        if defined.get(name):
            return defined[name]
        if has_own_text and name not in defined and not re.fullmatch(_PROPERTY_NAME, name):
            return match[0]
        reason = f"The value refers to the system property {name}, which is not set. Add -D{name}=… to KAFKA_OPTS"
        raise ConfigError(option, HIDDEN, path, reason=reason)

    return re.sub(_REFERENCE, replace, value)


def jaas_layer(environment: Mapping[str, str], *, uses_sasl: bool = True) -> Layer | None:
    """Convert the JAAS file to broker properties. Return None if no such file is configured or mounted.

    If the file is unreadable, this function does not raise, but sets `sasl.jaas.config` to an empty value. A SASL
    listener that needs the value fails later, with an error that names the file and the cause.

    Raises:
        ConfigError: A listener uses SASL, and the file refers to a system property that is not defined.
    """
    if path := jaas_file(environment):
        origin = f"{path}, which KAFKA_OPTS names"
    elif uses_sasl and (path := bitnami_file("kafka_jaas.conf", environment)):
        origin = path
    else:
        return None
    try:
        sections = jaas_sections(path, SECTION, environment)
    except (OSError, ValueError) as error:
        if uses_sasl and isinstance(error, ConfigError):
            raise
        reason = error.strerror if isinstance(error, OSError) else error
        return Layer(f"{origin}: {reason}", {"sasl.jaas.config": ""})
    properties: dict[str, str | list[str]] = {}
    for name, text in sections.items():
        listener = name.rpartition(".")[0]
        properties[f"listener.name.{listener.lower()}.sasl.jaas.config" if listener else "sasl.jaas.config"] = text
    return Layer(origin, properties)
