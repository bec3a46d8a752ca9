import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.nio.charset.StandardCharsets;

/**
 * Runs Apache Kafka's command-line tools in one JVM. Each input line is a JSON array of a class name and its
 * arguments. The response is a line {"code": exit code, "out": standard output, "err": standard error}.
 */
public class Tools {
    /** Thrown to end a tool without ending the JVM. Some tools catch it and exit again, so the first code is kept. */
    private static class Ended extends Error {
        final int code;

        Ended(int code) {
            super("exit " + code, null, false, false);
            this.code = code;
        }
    }

    private static Ended ended;

    /** Uses reflection, because Kafka 4.4 moved the Exit class and the migration test also runs with Kafka 4.3. */
    private static void interceptExits() throws ReflectiveOperationException {
        Class<?> exit;
        try {
            exit = Class.forName("org.apache.kafka.common.utils.internals.Exit");
        } catch (ClassNotFoundException e) {
            exit = Class.forName("org.apache.kafka.common.utils.Exit");
        }
        for (Method setter : exit.getMethods()) {
            if (!setter.getName().matches("set(Exit|Halt)Procedure")) continue;
            setter.invoke(null, Proxy.newProxyInstance(exit.getClassLoader(), setter.getParameterTypes(), (self, method, given) -> {
                if (ended == null) ended = new Ended((Integer) given[0]);
                throw ended;
            }));
        }
    }

    public static void main(String[] arguments) throws Exception {
        interceptExits();
        ObjectMapper json = new ObjectMapper();
        PrintStream answers = System.out;
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            JsonNode words = json.readTree(line);
            String[] rest = new String[words.size() - 1];
            for (int i = 0; i < rest.length; i++) rest[i] = words.get(i + 1).asText();
            ByteArrayOutputStream out = new ByteArrayOutputStream(), err = new ByteArrayOutputStream();
            System.setOut(new PrintStream(out, true, StandardCharsets.UTF_8));
            System.setErr(new PrintStream(err, true, StandardCharsets.UTF_8));
            int code = run(words.get(0).asText(), rest);
            System.out.flush();
            System.err.flush();
            ObjectNode answer = json.createObjectNode();
            answer.put("code", code);
            answer.put("out", out.toString(StandardCharsets.UTF_8));
            answer.put("err", err.toString(StandardCharsets.UTF_8));
            answers.println(json.writeValueAsString(answer));
            answers.flush();
        }
        Runtime.getRuntime().halt(0); // exit even if a tool left threads running
    }

    private static int run(String tool, String[] arguments) {
        ended = null;
        try {
            Class.forName(tool).getMethod("main", String[].class).invoke(null, (Object) arguments);
            return 0;
        } catch (InvocationTargetException e) {
            if (ended != null) return ended.code;
            e.getCause().printStackTrace();
            return 70;
        } catch (ReflectiveOperationException e) {
            e.printStackTrace();
            return 71;
        }
    }
}
