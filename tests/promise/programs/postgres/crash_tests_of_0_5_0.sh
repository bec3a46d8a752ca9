# Three crash tests that pass on 0.5.0, and leave the original database unchanged.
server=${DATABASE_URL%/*}
export PGPORT="${server##*:}" # as if the server had the default port
psql -qX "$DATABASE_URL" -c 'create table if not exists parcels (id text primary key)' || exit
for n in 1 2 3 4; do echo "{\"key\": \"k$n\", \"value\": {\"id\": \"parcel-20$n\"}}"; done > parcels.jsonl
cat > depot.py <<'END'
import json, os, socket, psycopg
from confluent_kafka import Consumer

health = socket.create_server((os.environ.get("SERVICE_HOST", "127.0.0.1"), int(os.environ.get("SERVICE_PORT", 0))))
database = psycopg.connect(os.environ["DATABASE_URL"], autocommit=True)
settings = {"group.id": "depot", "auto.offset.reset": "earliest", "enable.auto.commit": False}
consumer = Consumer({"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], **settings})
consumer.subscribe(["parcels"])
while True:
    if (message := consumer.poll(0.1)) and not message.error():
        database.execute("insert into parcels values (%s) on conflict do nothing", (json.loads(message.value())["id"],))
        consumer.commit(message, asynchronous=False)
END
check() {
    blumfeld crash-test --input parcels=parcels.jsonl --postgres DATABASE_URL --scenario kill-after-commit --timeout 15 "$@" \
        || { echo "exit code $?: $*"; failed=1; }
}
# A start script, or a reset, waits until the database answers.
check -- sh -c "until psql $DATABASE_URL -c '\q'; do sleep 1; done; exec python depot.py"
check --reset "psql $DATABASE_URL -tAc 'SELECT 1'" -- python depot.py
# The service has the name of its database. 0.6.0 replaces SERVICE_NAME, and sets SERVICE_PORT to the proxy's port.
export SERVICE_NAME=depot SERVICE_HOST=127.0.0.1
check -- python depot.py
[ "$(psql -qXtA "$DATABASE_URL" -c 'select count(*) from parcels')" = 0 ] || failed=1
exit "${failed:-0}"
