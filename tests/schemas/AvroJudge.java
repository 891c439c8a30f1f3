import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;
import org.apache.avro.generic.GenericData;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.io.BinaryDecoder;
import org.apache.avro.io.DecoderFactory;
import org.apache.avro.io.Encoder;
import org.apache.avro.io.EncoderFactory;

/** Answers the questions of proto/schemas/tests/avro/judge.rs, one line of JSON each, with Avro's Java library. */
public class AvroJudge {
  private static final ObjectMapper MAPPER = new ObjectMapper();
  private static final List<String> TEXTS = List.of("", "NaN", "A", "map", "int", "\"\\\n\0", "é€😀");
  private static final double[] SPECIAL = {Double.NaN, Double.POSITIVE_INFINITY, Double.NEGATIVE_INFINITY, -0.0};

  public static void main(String[] arguments) throws IOException {
    BufferedReader questions = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    PrintStream answers = new PrintStream(System.out, true, UTF_8);
    for (String line; (line = questions.readLine()) != null; ) {
      ObjectNode answer = MAPPER.createObjectNode();
      try {
        answer(MAPPER.readTree(line), answer);
      } catch (IOException | RuntimeException error) {
        answer.put("error", error.toString()).put("grammarFailed", isGrammarDefect(error));
      }
      answers.println(answer);
    }
  }

  /** For some records that contain each other, Avro-Java builds a grammar with gaps, and then trips over them. */
  private static boolean isGrammarDefect(Throwable error) {
    while (error.getCause() != null) {
      error = error.getCause();
    }
    return error instanceof NullPointerException
        && error.getStackTrace()[0].getClassName().startsWith("org.apache.avro.io.parsing.");
  }

  @SuppressWarnings("deprecation") // Registries print a schema with references through this toString.
  private static void answer(JsonNode question, ObjectNode answer) throws IOException {
    // Avro-Java fails on some valid defaults in recursive records, so it checks defaults only on request.
    Schema.Parser parser = new Schema.Parser().setValidateDefaults(question.has("checkDefaults"));
    if (question.hasNonNull("dependency")) {
      parser.parse(question.get("dependency").asText());
    }
    List<Schema> referenced = new ArrayList<>(parser.getTypes().values());
    Schema schema = parser.parse(question.get("schema").asText());
    switch (question.get("ask").asText()) {
      case "print" -> answer.put("text", schema.toString(referenced, false)).put("resolved", schema.toString());
      case "reads" -> {
        Schema writer = new Schema.Parser().setValidateDefaults(false).parse(question.get("writer").asText());
        var result = SchemaCompatibility.checkReaderWriterCompatibility(schema, writer).getResult();
        answer.put("reads", result.getIncompatibilities().isEmpty());
      }
      case "read" -> {
        GenericDatumReader<Object> reader = new GenericDatumReader<>(schema);
        BinaryDecoder bytes = DecoderFactory.get().binaryDecoder(question.get("bytes").binaryValue(), null);
        String actual = json(schema, reader.read(null, bytes));
        Object expected = reader.read(null, DecoderFactory.get().jsonDecoder(schema, question.get("json").asText()));
        answer.put("equal", bytes.isEnd() && actual.equals(json(schema, expected))).put("actual", actual);
      }
      case "write" -> write(schema, random(schema, new Random(question.get("seed").asLong()), 0), answer);
      default -> throw new IllegalArgumentException("unknown question");
    }
  }

  /** Gives a value in each encoding. "sparse" lacks the fields that have defaults, and "filled" has the defaults. */
  private static void write(Schema schema, Object value, ObjectNode answer) throws IOException {
    answer.put("bytes", binary(schema, value, false)).put("blocks", binary(schema, value, true));
    String sparse = json(schema, value);
    answer.put("json", sparse);
    if (value instanceof GenericData.Record record && !schema.isUnion()) {
      ObjectNode members = (ObjectNode) MAPPER.readTree(sparse);
      for (Schema.Field field : schema.getFields()) {
        if (field.hasDefaultValue()) {
          record.put(field.pos(), new GenericData().getDefaultValue(field));
          members.remove(field.name());
        }
      }
      sparse = members.toString();
    }
    answer.put("sparse", sparse).put("filled", binary(schema, value, false));
  }

  private static byte[] binary(Schema schema, Object value, boolean hasBlockSizes) throws IOException {
    ByteArrayOutputStream out = new ByteArrayOutputStream();
    EncoderFactory factory = new EncoderFactory().configureBlockSize(64);
    encode(schema, value, hasBlockSizes ? factory.blockingBinaryEncoder(out, null) : factory.binaryEncoder(out, null));
    return out.toByteArray();
  }

  private static String json(Schema schema, Object value) throws IOException {
    ByteArrayOutputStream out = new ByteArrayOutputStream();
    encode(schema, value, EncoderFactory.get().jsonEncoder(schema, out));
    // The JSON encoder writes at most one brace for a value that consists only of records.
    return value instanceof GenericData.Record && out.size() < 2 ? value.toString() : out.toString(UTF_8);
  }

  private static void encode(Schema schema, Object value, Encoder encoder) throws IOException {
    new GenericDatumWriter<>(schema).write(value, encoder);
    encoder.flush();
  }

  /** Deep down, collections are empty and unions take their first branch, which ends every recursion. */
  private static Object random(Schema schema, Random random, int depth) {
    int count = depth > 4 ? 0 : random.nextInt(4);
    boolean isSpecial = random.nextInt(4) == 0;
    return switch (schema.getType()) {
      case NULL -> null;
      case BOOLEAN -> random.nextBoolean();
      case INT -> random.nextInt() >> random.nextInt(32);
      case LONG -> random.nextLong() >> random.nextInt(64);
      case FLOAT -> isSpecial ? (float) SPECIAL[count] : Float.intBitsToFloat(random.nextInt() & ~(1 << 23));
      case DOUBLE -> isSpecial ? SPECIAL[count] : Double.longBitsToDouble(random.nextLong() & ~(1L << 52));
      case STRING -> pick(TEXTS, random);
      case BYTES -> ByteBuffer.wrap(bytes(random.nextInt(6), random));
      case FIXED -> new GenericData.Fixed(schema, bytes(schema.getFixedSize(), random));
      case ENUM -> new GenericData.EnumSymbol(schema, pick(schema.getEnumSymbols(), random));
      case UNION -> random(depth > 4 ? schema.getTypes().get(0) : pick(schema.getTypes(), random), random, depth + 1);
      case ARRAY -> {
        List<Object> items = new ArrayList<>();
        while (items.size() < count) {
          items.add(random(schema.getElementType(), random, depth + 1));
        }
        yield items;
      }
      case MAP -> {
        Map<String, Object> entries = new LinkedHashMap<>();
        while (entries.size() < count) {
          entries.put(pick(TEXTS, random), random(schema.getValueType(), random, depth + 1));
        }
        yield entries;
      }
      case RECORD -> {
        GenericData.Record record = new GenericData.Record(schema);
        schema.getFields().forEach(field -> record.put(field.pos(), random(field.schema(), random, depth + 1)));
        yield record;
      }
    };
  }

  private static <T> T pick(List<T> options, Random random) {
    return options.get(random.nextInt(options.size()));
  }

  private static byte[] bytes(int length, Random random) {
    byte[] bytes = new byte[length];
    random.nextBytes(bytes);
    return bytes;
  }
}
