// Records that Confluent's own serializers have written are shown, found and produced again.

import { create, createFileRegistry } from "@bufbuild/protobuf";
import { FileDescriptorSetSchema } from "@bufbuild/protobuf/wkt";
import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { check } from "./checks.mjs";

// The package's index would also load its drivers for key management services.
const load = (path) => createRequire(import.meta.url)(`@confluentinc/schemaregistry/dist/${path}`);
const { SchemaRegistryClient } = load("schemaregistry-client");
const { SerdeType } = load("serde/serde");
const { AvroSerializer, AvroDeserializer } = load("serde/avro");
const { JsonSerializer, JsonDeserializer } = load("serde/json");
const { ProtobufSerializer, ProtobufDeserializer } = load("serde/protobuf");

const [INT32, STRING, OPTIONAL] = [5, 9, 1];
const field = (name, number, type) => ({ name, jsonName: name, number, type, label: OPTIONAL });
const files = createFileRegistry(create(FileDescriptorSetSchema, { file: [{
  name: "place.proto", package: "shop", syntax: "proto3",
  // Not the first message, so that the payload has a message index.
  messageType: [{ name: "Other" }, { name: "Place", field: [field("id", 1, INT32), field("city", 2, STRING)] }],
}] }));
const Place = files.getMessage("shop.Place");

const FORMATS = [
  { name: "Avro", Serializer: AvroSerializer, Deserializer: AvroDeserializer, message: (fields) => fields },
  { name: "JSON", Serializer: JsonSerializer, Deserializer: JsonDeserializer, message: (fields) => fields },
  { name: "Protobuf", Serializer: ProtobufSerializer, Deserializer: ProtobufDeserializer, message: (fields) => create(Place, fields) },
];
const [KEY, VALUE] = [{ id: 17, city: "Bern" }, { id: 18, city: "Zürich" }];

export const serializers = async (page, { address, tidelog }) => {
  const client = new SchemaRegistryClient({ baseURLs: [new URL(address).origin] });
  for (const { name, Serializer, Deserializer, message } of FORMATS) {
    const topic = `confluent-${name}`;
    const stored = async (part, offset) =>
      (await page.request.get(`${address}topics/${topic}/message/${part}?partition=0&offset=${offset}`)).body();
    const produce = async (offset) => {
      await page.getByRole("button", { name: "Produce" }).click();
      await page.getByText(`Written to partition 0 at offset ${offset}.`).waitFor();
    };
    await check(`a record of Confluent's ${name} serializer is shown, found and produced again`, async () => {
      const serialize = (type, fields) => {
        const serializer = new Serializer(client, type, { autoRegisterSchemas: true });
        serializer.registry?.add?.(Place);
        return serializer.serialize(topic, message(fields));
      };
      const [key, value] = [await serialize(SerdeType.KEY, KEY), await serialize(SerdeType.VALUE, VALUE)];
      await tidelog(["topic", "create", topic, "--partitions", "1"]);
      await page.goto(`${address}topics/${topic}/produce`);
      for (const [part, bytes] of Object.entries({ key, value })) {
        await page.locator(`[name=${part}_kind]`).selectOption("hex");
        await page.locator(`main [name=${part}]`).fill(bytes.toString("hex"));
      }
      await page.getByLabel("Headers").fill(`"ce:type": placed`);
      await produce(0);

      await page.goto(`${address}topics/${topic}`);
      await page.getByText(JSON.stringify(VALUE)).waitFor();
      const shownKey = await page.locator("td[data-label=Key] bdi").textContent();
      for (const search of [
        `topics/${topic}/search?find=zürich`,
        `topics/${topic}/search?kind=json&find=id>17`,
        `search?${new URLSearchParams({ topics: topic, key: shownKey })}`,
      ]) {
        await page.goto(address + search);
        await page.getByText("Done: 1 hit").waitFor();
      }

      await page.goto(`${address}topics/${topic}/message?partition=0&offset=0`);
      await page.getByRole("link", { name: "Produce again" }).click();
      await produce(1);
      await page.getByRole("cell", { name: "ce:type", exact: true }).waitFor();
      assert.deepEqual([await stored("key", 1), await stored("value", 1)], [key, value]);
    });
    await check(`Confluent's ${name} deserializer reads what the form encodes`, async () => {
      await page.goto(`${address}topics/${topic}/produce`);
      await page.locator("main [name=value]").fill(JSON.stringify(VALUE));
      if (name === "Protobuf") await page.getByLabel("Value message").fill("shop.Place");
      await produce(2);
      const { id, city } = await new Deserializer(client, SerdeType.VALUE, {}).deserialize(topic, await stored("value", 2));
      assert.deepEqual({ id, city }, VALUE);
    });
  }
};
