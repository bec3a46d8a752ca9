# A broker image: slim, not root, configured by KAFKA_* variables as the images of Apache Kafka are (docs/guides/containers.md).
FROM python:3.13-slim AS build
WORKDIR /src
COPY pyproject.toml README.md LICENSE ./
COPY blumfeld ./blumfeld
RUN pip install --no-cache-dir --prefix=/install '.[oauth,patterns,tls]'

FROM python:3.13-slim
COPY --from=build /install /usr/local
# The base image has no compiled standard library, and a user who may not write there would compile it at every start.
# Then the entry point and the stand-ins for Kafka's commands; then the directories in which other images have data.
# Testcontainers edits the scripts in /etc/confluent/docker and writes to the working directory.
RUN python -m compileall -q -x '/(idlelib|lib2to3|pip|pydoc_data|tests?|tkinter|turtledemo)/' /usr/local/lib \
    && python -m blumfeld.cli.container \
    && useradd --system --uid 1000 --create-home blumfeld \
    && install -d -o blumfeld -g blumfeld /var/lib/blumfeld /var/lib/kafka/data /bitnami /bitnami/kafka /bitnami/kafka/data /kafka \
    && chown -R blumfeld:blumfeld /etc/confluent/docker
USER blumfeld
WORKDIR /home/blumfeld
# Defaults below any file, variable and option. Data go to the first of these that has some or is mounted, else to the last.
ENV BLUMFELD_DEFAULT_LISTENERS=PLAINTEXT://0.0.0.0:9092 \
    BLUMFELD_MOUNTED_CONFIG=/mnt/shared/config/server.properties \
    BLUMFELD_MOUNTED_DATA=/var/lib/kafka/data:/bitnami/kafka/data:/kafka:/var/lib/blumfeld \
    BLUMFELD_READY_FILE=/dev/shm/blumfeld.json \
    PYTHONUNBUFFERED=1
VOLUME /var/lib/blumfeld
EXPOSE 9092
HEALTHCHECK --interval=5s --timeout=3s --start-period=2s --retries=5 \
    CMD ["blumfeld", "health"]
ENTRYPOINT ["container-entrypoint"]
