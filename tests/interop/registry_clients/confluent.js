// Registers schemas and encodes values, or decodes records, with @confluentinc/schemaregistry.
const sr = require("@confluentinc/schemaregistry");
const protobuf = require("@bufbuild/protobuf");
const { FileDescriptorSetSchema } = require("@bufbuild/protobuf/wkt");

const SERDES = {
  AVRO: [sr.AvroSerializer, sr.AvroDeserializer],
  JSON: [sr.JsonSerializer, sr.JsonDeserializer],
  PROTOBUF: [sr.ProtobufSerializer, sr.ProtobufDeserializer],
};

async function main(job) {
  const client = new sr.SchemaRegistryClient({ baseURLs: [job.url] });
  const [Serializer, Deserializer] = SERDES[job.type];
  const results = [];
  if (job.records) {
    const deserializer = new Deserializer(client, sr.SerdeType.VALUE, {});
    for (const record of job.records) results.push(await deserializer.deserialize(job.topic, Buffer.from(record, "base64")));
    return results;
  }
  for (const [index, schema] of job.versions.entries()) {
    let value = job.values[index];
    let config;
    if (job.type === "PROTOBUF") {
      // The serializer registers the descriptors of the message's file and its imports.
      const files = protobuf.createFileRegistry(protobuf.fromBinary(FileDescriptorSetSchema, Buffer.from(job.descriptors[index], "base64")));
      value = protobuf.fromJson(files.getMessage("shop.Order"), value);
      config = { autoRegisterSchemas: true, registry: protobuf.createMutableRegistry(files) };
    } else {
      await client.register(job.references[0].subject, { schemaType: job.type, schema: job.reference });
      const id = await client.register(`${job.topic}-value`, { schemaType: job.type, schema, references: job.references });
      config = { useSchemaId: id, validate: true };
    }
    results.push((await new Serializer(client, sr.SerdeType.VALUE, config).serialize(job.topic, value)).toString("base64"));
  }
  return results;
}

const withoutMetadata = (name, value) => (name.startsWith("$") ? undefined : value);
main(JSON.parse(require("fs").readFileSync(0, "utf8"))).then((results) => console.log(JSON.stringify(results, withoutMetadata)));
