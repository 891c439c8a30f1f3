import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.*;
import java.util.*;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.source.*;

/** Reads the lines of a growing file, 20 in each transaction. Only Connect's offsets say where it continues. */
public class LineSource extends SourceConnector {
    private Map<String, String> settings;

    @Override public String version() { return "1"; }
    @Override public ConfigDef config() { return new ConfigDef(); }
    @Override public Class<Task> taskClass() { return Task.class; }
    @Override public void start(Map<String, String> settings) { this.settings = settings; }
    @Override public List<Map<String, String>> taskConfigs(int tasks) { return List.of(settings); }
    @Override public void stop() {}
    @Override public ExactlyOnceSupport exactlyOnceSupport(Map<String, String> settings) { return ExactlyOnceSupport.SUPPORTED; }

    public static class Task extends SourceTask {
        private Map<String, String> file;
        private String topic;
        private int next;

        @Override
        public void start(Map<String, String> settings) {
            file = Map.of("path", settings.get("file"));
            topic = settings.get("topic");
            var offset = context.offsetStorageReader().offset(file);
            next = offset == null ? 0 : ((Number) offset.get("next")).intValue();
        }

        @Override
        public List<SourceRecord> poll() throws InterruptedException {
            Thread.sleep(20);
            try {
                // The last element is an incomplete line.
                String[] lines = Files.readString(Path.of(file.get("path"))).split("\n", -1);
                var records = new ArrayList<SourceRecord>();
                for (; next < lines.length - 1 && records.size() < 20; next++) {
                    records.add(new SourceRecord(file, Map.of("next", next + 1), topic, null, lines[next]));
                }
                return records;
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        }

        @Override public String version() { return "1"; }
        @Override public void stop() {}
    }
}
