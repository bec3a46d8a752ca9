// Registers schemas and encodes values, or decodes records, with @kafkajs/confluent-schema-registry.
const { SchemaRegistry } = require("@kafkajs/confluent-schema-registry");

async function main(job) {
  const registry = new SchemaRegistry({ host: job.url });
  const results = [];
  if (job.records) {
    for (const record of job.records) results.push(await registry.decode(Buffer.from(record, "base64")));
    return results;
  }
  await registry.register({ type: job.type, schema: job.reference }, { subject: job.references[0].subject });
  for (const [index, schema] of job.versions.entries()) {
    const { id } = await registry.register({ type: job.type, schema, references: job.references }, { subject: `${job.topic}-value` });
    results.push((await registry.encode(id, job.values[index])).toString("base64"));
  }
  return results;
}

main(JSON.parse(require("fs").readFileSync(0, "utf8"))).then((results) => console.log(JSON.stringify(results)));
