import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.math.BigDecimal;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.*;
import org.apache.avro.*;
import org.apache.avro.data.TimeConversions;
import org.apache.avro.generic.*;
import org.apache.avro.io.*;

/**
 * Reads and writes values with Java's Avro library. Each input line is a JSON array of a command and its arguments.
 * Each output line is the JSON result, or a string with the error message.
 *
 * ["read", schema, hex]: the value, with the branch of each union, and the stored and logical value of each scalar.
 * ["defaults", schema]: a list with the encoding of a record whose fields all have their defaults.
 */
public class AvroValues {
    private static final GenericData DATA = GenericData.get();
    private static final Map<String, Conversion<?>> CONVERSIONS = new HashMap<>();

    public static void main(String[] arguments) throws Exception {
        for (Conversion<?> conversion : List.of(
                new Conversions.DecimalConversion(),
                new TimeConversions.DateConversion(),
                new TimeConversions.TimeMillisConversion(),
                new TimeConversions.TimeMicrosConversion(),
                new TimeConversions.TimestampMillisConversion(),
                new TimeConversions.TimestampMicrosConversion(),
                new TimeConversions.LocalTimestampMillisConversion(),
                new TimeConversions.LocalTimestampMicrosConversion())) {
            CONVERSIONS.put(conversion.getLogicalTypeName(), conversion);
        }
        ObjectMapper json = new ObjectMapper();
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            Object answer;
            try {
                answer = answer(json.readTree(line));
            } catch (Exception e) {
                answer = e.getClass().getSimpleName() + ": " + e.getMessage();
            }
            System.out.println(json.writeValueAsString(answer));
        }
    }

    private static Object answer(JsonNode question) throws IOException {
        Schema schema = new Schema.Parser().parse(question.get(1).asText());
        if (question.get(0).asText().equals("defaults")) {
            ByteArrayOutputStream output = new ByteArrayOutputStream();
            Encoder encoder = EncoderFactory.get().directBinaryEncoder(output, null);
            new GenericDatumWriter<>(schema).write(new GenericRecordBuilder(schema).build(), encoder);
            return List.of(HexFormat.of().formatHex(output.toByteArray()));
        }
        BinaryDecoder decoder = DecoderFactory.get().binaryDecoder(HexFormat.of().parseHex(question.get(2).asText()), null);
        Object value = new GenericDatumReader<>(schema).read(null, decoder);
        return decoder.isEnd() ? describe(schema, value) : "bytes remain";
    }

    private static Object describe(Schema schema, Object value) {
        Map<String, Object> members = new HashMap<>();
        switch (schema.getType()) {
            case UNION:
                Schema branch = schema.getTypes().get(DATA.resolveUnion(schema, value));
                return Map.of("branch", branch.getFullName(), "value", describe(branch, value));
            case RECORD:
                schema.getFields().forEach(f -> members.put(f.name(), describe(f.schema(), ((GenericRecord) value).get(f.pos()))));
                return Map.of("members", members);
            case MAP:
                ((Map<?, ?>) value).forEach((key, item) -> members.put(key.toString(), describe(schema.getValueType(), item)));
                return Map.of("members", members);
            case ARRAY:
                return Map.of("items", ((List<?>) value).stream().map(item -> describe(schema.getElementType(), item)).toList());
            default:
                members.put("stored", stored(value));
                members.put("type", schema.getLogicalType() == null ? null : schema.getLogicalType().getName());
                members.put("logical", logical(schema, value));
                return members;
        }
    }

    private static Object stored(Object value) {
        if (value instanceof ByteBuffer bytes) return StandardCharsets.ISO_8859_1.decode(bytes.duplicate()).toString();
        if (value instanceof GenericFixed fixed) return new String(fixed.bytes(), StandardCharsets.ISO_8859_1);
        if (value instanceof Float number) return number.doubleValue();
        return value == null || value instanceof Number || value instanceof Boolean ? value : value.toString();
    }

    private static String logical(Schema schema, Object value) {
        LogicalType type = schema.getLogicalType();
        if (type == null || !CONVERSIONS.containsKey(type.getName())) return null;
        try {
            Object converted = Conversions.convertToLogicalType(value, schema, type, CONVERSIONS.get(type.getName()));
            return converted instanceof BigDecimal number ? number.toPlainString() : converted.toString();
        } catch (RuntimeException e) {
            return null;
        }
    }
}
