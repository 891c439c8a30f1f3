import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.apache.kafka.common.security.kerberos.KerberosName;
import org.apache.kafka.common.security.kerberos.KerberosShortNamer;

/**
 * Prints a table with the users that Kafka derives. The first row of the given table has the principals, and its first
 * column the rules. A dash is a refusal. A unit test of the broker expects the same users.
 */
public class KerberosRules {
    public static void main(String[] arguments) throws IOException {
        List<String> rows = Files.readAllLines(Path.of(arguments[0]));
        String[] principals = rows.get(0).split("\t");
        System.out.println(rows.get(0));
        for (String row : rows.subList(1, rows.size())) {
            String rules = row.split("\t")[0];
            StringBuilder line = new StringBuilder(rules);
            for (int column = 1; column < principals.length; column++) {
                line.append('\t').append(user(rules, principals[column]));
            }
            System.out.println(line);
        }
    }

    private static String user(String rules, String principal) {
        try {
            return KerberosShortNamer.fromUnparsedRules("EXAMPLE.COM", List.of(rules.split("\\s*,\\s*")))
                    .shortName(KerberosName.parse(principal));
        } catch (IOException | RuntimeException refusal) {
            return "-";
        }
    }
}
