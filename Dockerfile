# The Blumfeld broker image. It runs as a non-root user and reads the same KAFKA_* variables as Apache Kafka's images.
# It also runs the schema registry, which reads the usual SCHEMA_REGISTRY_* variables.
# See docs/guides/containers.md.
FROM python:3.13-slim AS build
WORKDIR /src
# As with pip, BLUMFELD_REQUEST_PATH=compiled compiles the whole request path or fails the build. BLUMFELD_KERNEL=plain
# compiles only the loops over records, and BLUMFELD_KERNEL=interpreted nothing. See docs/installation.md.
# "unset" means the same as an empty value, which docker-compose.yml cannot use as a default.
ARG BLUMFELD_REQUEST_PATH=unset
ARG BLUMFELD_KERNEL=unset
# The form to build if neither is set. auto compiles the request path, or falls back to the plain form with a warning.
ARG DEFAULT_FORM=auto
RUN form=${BLUMFELD_KERNEL:-unset}; \
    case "$form" in \
        unset | auto | compiled | plain | interpreted) ;; \
        *) echo "BLUMFELD_KERNEL is '$form', which is treated as 'auto'. Set it to 'plain' or 'interpreted', or unset it." >&2; \
            form=auto ;; \
    esac; \
    case "${BLUMFELD_REQUEST_PATH:-unset},$form" in \
        unset,unset) form=$DEFAULT_FORM ;; \
        unset,*) ;; \
        compiled,plain | compiled,interpreted) \
            echo "BLUMFELD_REQUEST_PATH=compiled conflicts with BLUMFELD_KERNEL=$form. Unset one." >&2; exit 1 ;; \
        compiled,*) form=compiled ;; \
        *) echo "BLUMFELD_REQUEST_PATH is '$BLUMFELD_REQUEST_PATH'. Set it to 'compiled', or unset it." >&2; exit 1 ;; \
    esac; \
    echo "$form" > form
# The compiler stays in this stage. Networks that mirror only PyPI cannot install it. All code then runs interpreted,
# except that the value compiled fails the build.
RUN [ "$(cat form)" = interpreted ] \
    || { apt-get update && apt-get install --yes --no-install-recommends gcc libc6-dev; } \
    || echo "Cannot install a C compiler: Blumfeld will process records in pure Python."
COPY pyproject.toml constraints.txt hatch_build.py README.md LICENSE ./
COPY blumfeld ./blumfeld
# Published images set 2, which takes longer to build and makes the compiled form a little faster.
ARG MYPYC_OPT_LEVEL=quick
RUN pip_install() { \
        BLUMFELD_KERNEL=$1 BLUMFELD_REQUEST_PATH=$2 \
            pip install --no-cache-dir --prefix=/install --constraint constraints.txt '.[oauth,patterns,schemas,tls]'; \
    }; \
    form=$(cat form); \
    if [ "$form" = compiled ]; then \
        pip_install compiled compiled; \
    elif [ "$form" = auto ] && command -v gcc && ls /usr/local/include/python3*/Python.h; then \
        pip_install auto compiled || { \
            echo "WARNING: Cannot build the compiled form, for the reason above. Building the slower plain form instead." \
                "Set BLUMFELD_REQUEST_PATH=compiled to make this an error, or BLUMFELD_KERNEL=plain to skip the attempt." >&2; \
            pip_install plain ''; \
        }; \
    else \
        pip_install "$form" ''; \
    fi

FROM python:3.13-slim
# Health checks written for other schema registry images call curl.
RUN apt-get update && apt-get install --yes --no-install-recommends curl \
    || echo "Cannot install curl: health checks must use blumfeld health or cub sr-ready."; \
    rm -rf /var/lib/apt/lists/*
COPY --from=build /install /usr/local
# Precompile the standard library: the base image has no bytecode, and a non-root user cannot cache it.
# blumfeld.cli.container installs the entry point and the replacements for Kafka's command-line tools.
# The data directories of other Kafka images are created so that named volumes mounted there are writable.
# Testcontainers edits the scripts in /etc/confluent/docker and writes to the working directory.
# Group 0 may write to the same directories, because OpenShift runs a container under an arbitrary UID in that group.
# Health checks and init jobs for other images expect sh to be bash. Under dash, `false &>/dev/null` succeeds.
RUN python -m compileall -q -x '/(idlelib|lib2to3|pip|pydoc_data|tests?|tkinter|turtledemo)/' /usr/local/lib \
    && python -m blumfeld.cli.container \
    && ln -sf bash /bin/sh \
    && useradd --system --uid 1000 --create-home blumfeld \
    && mkdir -p /var/lib/blumfeld /var/lib/kafka/data /bitnami/kafka/data /kafka \
    && writable="/var/lib/blumfeld /var/lib/kafka/data /bitnami /kafka /home/blumfeld /etc/confluent/docker" \
    && chown -R blumfeld:0 $writable \
    && chmod -R g+rwX $writable
USER blumfeld
WORKDIR /home/blumfeld
# Properties files, KAFKA_* variables and command-line options override these defaults.
# The broker uses the first BLUMFELD_MOUNTED_DATA directory that has data or is mounted, and otherwise the last.
ENV BLUMFELD_DEFAULT_LISTENERS=PLAINTEXT://0.0.0.0:9092 \
    BLUMFELD_MOUNTED_CONFIG=/mnt/shared/config/server.properties \
    BLUMFELD_MOUNTED_DATA=/var/lib/kafka/data:/bitnami/kafka/data:/kafka:/var/lib/blumfeld \
    BLUMFELD_READY_FILE=/dev/shm/blumfeld.json \
    PYTHONUNBUFFERED=1
VOLUME /var/lib/blumfeld
# The optional registry port is not listed, because tools that wait for every exposed port would wait forever.
EXPOSE 9092
# The start period ends with the first successful check. It is long because a node may have large logs to recover.
HEALTHCHECK --interval=5s --timeout=3s --start-period=5m --retries=5 \
    CMD ["blumfeld", "health"]
ENTRYPOINT ["container-entrypoint"]
