// The serializers of two npm packages, driven by ../clients.py: serializers.js PACKAGE URLS DESCRIPTOR_SET SCHEMAS.
'use strict'
const fs = require('node:fs')
const readline = require('node:readline')

const [name, urls, descriptorSet, schemas] = process.argv.slice(2)

function confluent() {
  // The package's index would also load its drivers for key management services.
  const load = path => require(`@confluentinc/schemaregistry/dist/${path}`)
  const { SchemaRegistryClient } = load('schemaregistry-client')
  const { SerdeType, HeaderSchemaIdSerializer } = load('serde/serde')
  const { AvroSerializer, AvroDeserializer } = load('serde/avro')
  const { JsonSerializer, JsonDeserializer } = load('serde/json')
  const { ProtobufSerializer, ProtobufDeserializer } = load('serde/protobuf')
  const protobuf = require('@bufbuild/protobuf')
  const { FileDescriptorSetSchema } = require('@bufbuild/protobuf/wkt')

  const client = new SchemaRegistryClient({ baseURLs: urls.split(','), retriesWaitMs: 10, retriesMaxWaitMs: 20 })
  const files = protobuf.createFileRegistry(protobuf.fromBinary(FileDescriptorSetSchema, fs.readFileSync(descriptorSet)))
  const serializers = { avro: AvroSerializer, json: JsonSerializer, protobuf: ProtobufSerializer }
  const deserializers = { avro: AvroDeserializer, json: JsonDeserializer, protobuf: ProtobufDeserializer }
  return {
    serialize({ format, topic, variant, value }, headers) {
      const config = {
        autoRegisterSchemas: variant === 'register',
        useLatestVersion: variant !== 'register',
        schemaIdSerializer: variant === 'header' ? HeaderSchemaIdSerializer : undefined,
        validate: true,
        registry: protobuf.createMutableRegistry(files),
      }
      const message = format === 'protobuf' ? protobuf.fromJson(files.getMessage('shop.Order'), value) : value
      return new serializers[format](client, SerdeType.VALUE, config).serialize(topic, message, headers)
    },
    async deserialize({ format, topic }, payload, headers) {
      const deserializer = new deserializers[format](client, SerdeType.VALUE, { validate: true })
      const message = await deserializer.deserialize(topic, payload, headers)
      return format === 'protobuf' ? protobuf.toJson(files.getMessage(message.$typeName), message) : message
    },
  }
}

function kafkajs() {
  const { SchemaRegistry } = require('@kafkajs/confluent-schema-registry')
  const registry = new SchemaRegistry({ host: urls })
  const extensions = { avro: 'avsc', json: 'json', protobuf: 'proto' }

  async function register(format, subject) {
    const customer = `customer.${extensions[format]}`
    const schema = {
      type: format.toUpperCase(),
      schema: fs.readFileSync(`${schemas}/order.${extensions[format]}`, 'utf8'),
      references: [{ name: format === 'avro' ? 'shop.Customer' : customer, subject: customer, version: 1 }],
    }
    return (await registry.register(schema, { subject })).id
  }

  return {
    async serialize({ format, topic, variant, value }) {
      const subject = `${topic}-value`
      const id = await (variant === 'register' ? register(format, subject) : registry.getLatestSchemaId(subject))
      return registry.encode(id, value)
    },
    deserialize: (_, payload) => registry.decode(payload),
  }
}

const mapValues = (object, convert) => Object.fromEntries(Object.entries(object).map(([key, value]) => [key, convert(value)]))
const fromBase64 = text => Buffer.from(text, 'base64')
const toBase64 = bytes => bytes.toString('base64')

async function respond(client, request) {
  if (!request.value) {
    return { value: await client.deserialize(request, fromBase64(request.payload), mapValues(request.headers, fromBase64)) }
  }
  const headers = {}
  const payload = await client.serialize(request, headers)
  return { payload: toBase64(payload), headers: mapValues(headers, toBase64) }
}

async function main() {
  const client = { confluent, kafkajs }[name]()
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const response = await respond(client, JSON.parse(line)).catch(error => ({ error: String(error) }))
    console.log(JSON.stringify(response))
  }
}

main()
